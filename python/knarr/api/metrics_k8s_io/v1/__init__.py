"""Built-in kinds of metrics.k8s.io/v1."""
