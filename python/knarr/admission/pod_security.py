"""PodSecurity: refuses or warns about pods that violate a Pod Security level. The namespace's labels set the level."""

from knarr.conventions.workload_kinds import WORKLOAD_KINDS
from knarr.declare import Plugin

_TEMPLATES = ("/podtemplates", *(f"{kind.group}/{kind.plural}" for kind in WORKLOAD_KINDS.values()))

PLUGIN = Plugin(
    "PodSecurity",
    order=35,
    resources=frozenset({"/namespaces", "/pods", *_TEMPLATES}),
    reads=("namespaces", "pods"),
)
