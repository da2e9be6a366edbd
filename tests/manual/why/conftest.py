"""The same fixtures as for the diagnoses that need no containers."""

from tests.cluster.diagnosis.conftest import client, kubeconfig, node

__all__ = ["client", "kubeconfig", "node"]
