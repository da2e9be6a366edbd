"""Built-in kinds of the group storagemigration.k8s.io."""
