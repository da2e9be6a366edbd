"""The node as a whole: its Node object, pressure and eviction, its network, shutdown and removal."""
