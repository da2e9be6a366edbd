"""Searches stored logs for /knarr/v1/logs, on all nodes or in an external store.

Knows: the records of a search, how to reach nodes, and how to merge their results. Does not know: who may search (the
route decides that), or how logs are stored. Start reading at start.py.
"""
