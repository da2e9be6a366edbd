"""Probes and lifecycle hooks, and the requests that they send to containers."""
