"""Records which host holds each node name. Only that host's certificates are valid for the name.

A host's certificates state when it joined. The gateway rejects a certificate if that time is before `valid-from` in the
Secret kube-system/knarr-host-NAME (`authn/revocation.rs`). Nodes must check the clients of their own port too, but
cannot read these Secrets. So the latest removals are also listed in kube-system/knarr-keys.
"""

import base64
import time
from collections.abc import Callable, Mapping
from typing import Final

from knarr.apiserver.local import Local
from knarr.errors import AlreadyExists, Conflict
from knarr.kits.objects import Object

NAMESPACE: Final = "kube-system"
KEYS_SECRET: Final = "knarr-keys"
SECRET_PREFIX: Final = "knarr-host-"
JOIN_TIME_KEY: Final = "knarr.dev/joined"  # in a node's `extra`
REMOVED_MASTER, REMOVED_NODE = "removed-master.", "removed-node."  # prefixes of keys in KEYS_SECRET
# The maximum number of listed removals for each prefix. The list must stay short, because every change to it is sent to
# all nodes.
REMOVALS_MAX: Final = 200
_TRIES_MAX: Final = 20

Data = dict[str, str]


def register_host(local: Local, name: str, is_master: bool, replaces: bool) -> int:
    """Give a name to a new host, and return the join time to put into the host's certificates.

    replaces: whether a Node with this name exists. Raises StatusError.
    """
    known = _read_secret(local, SECRET_PREFIX + name)
    valid_from = _next_valid_from(known)
    if known.get("role") or (replaces and not known):
        _publish_removal(local, name, known.get("role", "master") == "master", valid_from)
    return _write_record(local, name, valid_from, "master" if is_master else "node")


def revoke_certificates(local: Local, name: str, is_master: bool) -> None:
    """Revoke all certificates that were issued for a name so far. Raises StatusError."""
    known = _read_secret(local, SECRET_PREFIX + name)
    valid_from = _next_valid_from(known) + 1
    _publish_removal(local, name, is_master or known.get("role") == "master", valid_from)
    # Write the record last, because a host that is removing itself loses its access with this write.
    _write_record(local, name, valid_from, "")


def _next_valid_from(known: Data) -> int:
    """A new `valid-from`: the current time, but always after the recorded value. That value may be in the future,
    because another master's clock may be ahead."""
    before = known.get("valid-from", "")
    return max(int(time.time()), int(before) + 1 if before.isdecimal() else 0)


def _write_record(local: Local, name: str, valid_from: int, role: str) -> int:
    def change(known: Data) -> Data:
        return {"valid-from": str(max(valid_from, _next_valid_from(known))), "role": role}

    return int(update_secret(local, SECRET_PREFIX + name, change)["valid-from"])


def _publish_removal(local: Local, name: str, is_master: bool, valid_from: int) -> None:
    prefix = REMOVED_MASTER if is_master else REMOVED_NODE

    def change(known: Data) -> Data:
        data = known | {prefix + name: str(valid_from)}
        listed = sorted((key for key in data if key.startswith(prefix)), key=data.__getitem__)
        return {key: value for key, value in data.items() if key not in listed[:-REMOVALS_MAX]}

    update_secret(local, KEYS_SECRET, change)


def _empty_secret(name: str) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": NAMESPACE}}


def _decode_data(secret: Mapping[str, Object] | None) -> Data:
    encoded = (secret or {}).get("data") or {}
    return {key: base64.b64decode(value).decode(errors="replace") for key, value in encoded.items()}


def _read_secret(local: Local, name: str) -> Data:
    return _decode_data(local.get(_empty_secret(name)))


def update_secret(local: Local, name: str, change: Callable[[Data], Data]) -> Data:
    """Create or update a Secret, and retry after a conflict."""
    for _ in range(_TRIES_MAX):
        found = local.get(_empty_secret(name))
        data = change(_decode_data(found))
        try:
            (local.update if found else local.create)((found or _empty_secret(name)) | {"data": {}, "stringData": data})
        except AlreadyExists, Conflict:
            continue
        return data
    raise Conflict(f"the Secret {NAMESPACE}/{name} keeps changing", {"retryAfterSeconds": 1})
