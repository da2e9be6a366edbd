"""Probes and lifecycle hooks, and the requests to containers that both make."""
