"""PodMetrics: a pod's current usage. It is read from the node, never stored (apiserver/routes/metrics.py)."""

from knarr.declare import Kind

KIND = Kind(
    group="metrics.k8s.io",
    version="v1",
    kind="PodMetrics",
    plural="pods",
    type="io.k8s.metrics.pkg.apis.metrics.v1.PodMetrics",
    verbs=("get", "list"),
    columns=(),
    virtual=True,
)
