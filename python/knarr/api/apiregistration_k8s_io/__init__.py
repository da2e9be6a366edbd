"""Built-in kinds of the group apiregistration.k8s.io."""
