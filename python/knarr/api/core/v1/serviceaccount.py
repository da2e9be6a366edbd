"""ServiceAccount: the identity of a pod in the API."""

from knarr.declare import AGE, NAME, Kind, Subresource
from knarr.declare.rules import meta_create, meta_update

KIND = Kind(
    group="",
    version="v1",
    kind="ServiceAccount",
    create=(meta_create(),),
    update=(meta_update(),),
    subresources=(Subresource("token", cold=True),),
    returns_deleted=True,
    columns=(NAME, AGE),
)
