"""NamespaceLifecycle: refuses new objects in a namespace that is missing or being deleted. It also refuses to
delete system namespaces."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "NamespaceLifecycle",
    order=10,
    resources=frozenset({"*", "/namespaces"}),
    settings={"immortal": ["default", "kube-system", "kube-public"]},
    reads=("namespaces",),
)
