"""ServiceAccount: gives every pod an account, and mounts the account's token unless the pod or the account opts out."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "ServiceAccount",
    order=30,
    resources=frozenset({"/pods"}),
    settings={"expirationSeconds": 3607},
    reads=("serviceaccounts",),
)
