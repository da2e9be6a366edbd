"""Reads and changes the objects of a restored store before any server runs on it."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from knarr import _core
from knarr.api import all_kinds
from knarr.apiserver.local import Local
from knarr.apiserver.registry import LOOPBACK_USER
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.errors import StatusError
from knarr.kits.package_files import package_file

RESOURCES = ("configmaps", "endpoints", "endpointslices", "nodes", "persistentvolumes")


@contextmanager
def open_objects(config: Config, directory: Path) -> Iterator[Local]:
    """A client for the `RESOURCES` in a store's directory, without admission. Raises Refusal, OSError."""
    kinds = [kind for kind in all_kinds() if kind.group in ("", "discovery.k8s.io") and kind.plural in RESOURCES]
    ranges = {"serviceCidr": config.service_cidr, "podRanges": None, "nodePorts": config.node_ports}
    with closing(_core.Store.open(directory)) as store:
        machinery = _core.Machinery(store, package_file("api/_tables/types.json.zz").read_bytes())
        machinery.add_kinds([(kind.encode((), ranges), dict(kind.hooks or {})) for kind in kinds])
        plurals = {(kind.group, kind.kind): kind.plural for kind in kinds}
        try:
            yield Local(machinery.handle, plurals, *LOOPBACK_USER)
        except StatusError as error:
            raise Refusal(f"the snapshot's objects cannot be used: {error}", "try another snapshot") from None
