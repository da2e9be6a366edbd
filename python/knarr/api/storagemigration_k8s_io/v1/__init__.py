"""Built-in kinds of storagemigration.k8s.io/v1."""
