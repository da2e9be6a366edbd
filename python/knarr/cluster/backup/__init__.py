"""Snapshots of the cluster: their format, schedule and locations."""
