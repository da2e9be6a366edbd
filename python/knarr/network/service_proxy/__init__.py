"""Forwards the traffic of Services to their endpoints."""
