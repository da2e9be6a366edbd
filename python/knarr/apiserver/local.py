"""The server's requests to itself. They go through admission and validation, but skip the gateway and authorization."""

import functools
import json
from collections.abc import Callable, Mapping
from typing import Final

from knarr.apiserver.http import JSON
from knarr.errors import StatusError
from knarr.kits.objects import Object

Handle = Callable[..., tuple[int, str, bytes]]


# The query of a read that this master serves from its own state, without waiting for a leader.
ANY_REVISION: Final = {"resourceVersion": "0"}
CONTROL_PLANE: Final = "node-role.kubernetes.io/control-plane"


class Local:
    """A synchronous client of the core's machinery for one user.

    handle: the core's `handle(user, verb, group, version, plural, namespace, name, subresource, query, body,
    content_type, accept)`. plurals: (group, kind) to plural name. Raises StatusError if the machinery refuses a
    request.
    """

    def __init__(self, handle: Handle, plurals: Mapping[tuple[str, str], str], user: str, groups: list[str]) -> None:
        self.handle = handle
        self.plurals = plurals
        self.user = (user, groups)

    def request(
        self,
        verb: str,
        group: str,
        version: str,
        plural: str,
        namespace: str = "",
        name: str = "",
        subresource: str = "",
        query: Mapping[str, str] | None = None,
        body: Object | None = None,
        content_type: str = "application/json",
    ) -> Object:
        data = b"" if body is None else json.dumps(body).encode()
        target = (group, version, plural, namespace, name, subresource)
        code, _, answer = self.handle(self.user, verb, *target, dict(query or {}), data, content_type, JSON)
        value: Object = json.loads(answer)
        if code >= 400:
            raise StatusError.from_status(value)
        return value

    def read_text(self, plural: str, namespace: str, name: str, query: Mapping[str, str]) -> bytes:
        """The JSON of an object of the core group or, without a name, of a list."""
        target = ("", "v1", plural, namespace, name, "")
        code, _, text = self.handle(self.user, "get" if name else "list", *target, dict(query))
        if code >= 400:
            raise StatusError.from_status(json.loads(text))
        return text

    def of(self, wanted: Object) -> tuple[str, str, str, str]:
        """Group, version, plural and namespace of an object."""
        group, _, version = wanted["apiVersion"].rpartition("/")
        return group, version, self.plurals[group, wanted["kind"]], wanted["metadata"].get("namespace", "")

    def get(self, wanted: Object) -> Object | None:
        """The stored object with the same kind and name, or None."""
        try:
            return self.request("get", *self.of(wanted), wanted["metadata"]["name"])
        except StatusError as error:
            if error.code == 404:
                return None
            raise

    def list(self, group: str, version: str, plural: str, namespace: str = "") -> list[Object]:
        items: list[Object] = self.request("list", group, version, plural, namespace)["items"]
        return items

    def create(self, wanted: Object) -> Object:
        return self.request("create", *self.of(wanted), body=wanted)

    def update(self, wanted: Object, subresource: str = "") -> Object:
        return self.request("update", *self.of(wanted), wanted["metadata"]["name"], subresource, body=wanted)


def list_master_nodes(local: Local, query: Mapping[str, str] | None = None) -> list[Object]:
    """The masters' Nodes. Unlike the list of masters in etcd, this includes masters that are down.

    Removed hosts are not included, because they have no Node.
    """
    selected = {"labelSelector": CONTROL_PLANE, **(query or {})}
    nodes: list[Object] = local.request("list", "", "v1", "nodes", query=selected)["items"]
    return nodes


def fenced_client(local: Local, term: int) -> Local:
    """Returns a client whose writes fail unless this master still leads in `term`."""
    return Local(functools.partial(local.handle, term=term), local.plurals, *local.user)
