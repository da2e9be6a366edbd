"""NodeMetrics: a node's current usage. It is read from the node, never stored (apiserver/routes/metrics.py)."""

from knarr.declare import Kind

KIND = Kind(
    group="metrics.k8s.io",
    version="v1",
    kind="NodeMetrics",
    plural="nodes",
    type="io.k8s.metrics.pkg.apis.metrics.v1.NodeMetrics",
    namespaced=False,
    verbs=("get", "list"),
    columns=(),
    virtual=True,
)
