"""TaintNodesByCondition: a new node gets a taint, so that it takes no pods until it is ready. The node lifecycle
controller removes the taint."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "TaintNodesByCondition",
    order=60,
    resources=frozenset({"/nodes"}),
    settings={"notReady": "node.kubernetes.io/not-ready"},
)
