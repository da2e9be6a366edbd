"""Utilities that import nothing of knarr but its core. Rules about API objects belong in `knarr.conventions`."""
