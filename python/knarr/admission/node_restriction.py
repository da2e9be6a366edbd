"""NodeRestriction: a kubelet may write only its own Node and Lease and the status of its pods, and get tokens and
certificates only for these pods."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "NodeRestriction",
    order=20,
    resources=frozenset(
        {
            "/pods",
            "/nodes",
            "/serviceaccounts",
            "/persistentvolumeclaims",
            "certificates.k8s.io/podcertificaterequests",
            "coordination.k8s.io/leases",
            "storage.k8s.io/csinodes",
            "resource.k8s.io/resourceslices",
        }
    ),
    reads=("nodes", "pods", "serviceaccounts"),
)
