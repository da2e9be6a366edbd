"""The core's machinery with the kinds that allocate addresses and ranges, in the test's own process."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import Any

from knarr import _core
from knarr.api import all_kinds
from knarr.apiserver.local import Local

Object = dict[str, Any]

NETWORKING = "networking.k8s.io"
GROUPS = {"Namespace": "", "Node": "", "Service": "", "IPAddress": NETWORKING, "ServiceCIDR": NETWORKING}
SETTINGS = {"serviceCidr": "10.96.0.0/16", "podRanges": ("10.244.0.0/16", 24), "nodePorts": (30000, 32767)}


def build(kind: str, name: str, spec: Object, **metadata: Any) -> Object:
    api_version = f"{GROUPS[kind]}/v1".lstrip("/")
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


class Api(Local):
    def __init__(self, store: _core.Store) -> None:
        self.machinery = _core.Machinery(store, files("knarr.api").joinpath("_tables", "types.json.zz").read_bytes())
        self.machinery.add_kinds(encoded_kinds())
        plurals = {(group, kind): plural for group, _, plural, kind, _ in self.machinery.kinds()}
        super().__init__(self.machinery.handle, plurals, "admin", ["system:masters"])

    def patch(self, stored: Object, change: Object, subresource: str = "") -> Object:
        target = (*self.of(stored), stored["metadata"]["name"], subresource)
        return self.request("patch", *target, body=change, content_type="application/merge-patch+json")

    def delete(self, stored: Object) -> None:
        self.request("delete", *self.of(stored), stored["metadata"]["name"])


@cache
def encoded_kinds() -> list[tuple[bytes, Object]]:
    kinds = [kind for kind in all_kinds() if GROUPS.get(kind.kind) == kind.group and kind.version == "v1"]
    return [(kind.encode((), SETTINGS), dict(kind.hooks or {})) for kind in kinds]


@contextmanager
def open_api(directory: Path) -> Iterator[Api]:
    with closing(_core.Store.open(str(directory), fsync=False)) as store:
        store.raise_level()
        yield Api(store)
