"""The value of KNARR_ENVTEST: what runs beside the API server."""

import os
from typing import Final, NamedTuple

from knarr.cluster.refusal import Refusal
lazy from knarr.controllers import NAMES

VARIABLE: Final = "KNARR_ENVTEST"
_NODES_MAX: Final = 10_000
# These controllers need knarr's agent on a real node, and Kubernetes has nothing like them.
_EXCLUDED: Final = {"dns_endpoints", "local_path", "service_lb"}


class Parts(NamedTuple):
    controllers: tuple[str, ...] = ()
    scheduler: bool = False
    nodes: int = 0


def chosen_parts(default: str = "none") -> Parts:
    """The parts that KNARR_ENVTEST chooses. Raises Refusal."""
    text = os.environ.get(VARIABLE, "").strip() or default
    if text == "none":
        return Parts()
    controllers = set(NAMES) - _EXCLUDED
    groups = {"all": {*controllers, "scheduler", "nodes"}, "controllers": controllers}
    chosen, removed, nodes = set[str](), set[str](), 1
    for item in text.replace(",", " ").split():
        name = item.removeprefix("-").replace("-", "_")
        if item.startswith("nodes="):
            name, _, count = item.partition("=")
            if not count.isdecimal() or (nodes := int(count)) > _NODES_MAX:
                raise Refusal(f"{VARIABLE}: nodes must be a number from 0 to {_NODES_MAX}, not {count!r}")
        if name not in groups and name not in groups["all"]:
            hint = f"choose from all, controllers, scheduler, nodes=N, {', '.join(sorted(controllers))}"
            raise Refusal(f"{VARIABLE}: unknown part {item!r}", hint)
        (removed if item.startswith("-") else chosen).update(groups.get(name, {name}))
    if not chosen:
        raise Refusal(f"{VARIABLE}: {text!r} turns nothing on", "begin with all, or use none")
    chosen -= removed
    if nodes := nodes if "nodes" in chosen else 0:
        if "node_lifecycle" in removed:
            raise Refusal(f"{VARIABLE}: nodes need node_lifecycle, which removes their not-ready taint")
        chosen.add("node_lifecycle")
    return Parts(tuple(sorted(chosen & controllers)), "scheduler" in chosen, nodes)
