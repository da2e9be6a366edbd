"""Built-in kinds of apiregistration.k8s.io/v1."""
