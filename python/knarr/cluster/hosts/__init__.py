"""Adds hosts to a cluster, removes them, and repairs the group of masters."""
