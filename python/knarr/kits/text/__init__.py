"""Parses and prints Kubernetes' names and values."""
