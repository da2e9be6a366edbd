"""knarr: a cluster orchestrator that speaks the Kubernetes API.

`from knarr import Client, Cluster`: a client for any Kubernetes cluster, and a whole control plane for a test. Names
are imported on first use, so `import knarr` alone loads nothing.
"""

lazy from knarr.sdk.client import Client
lazy from knarr.testing.cluster import Cluster

__all__ = ["Client", "Cluster"]
