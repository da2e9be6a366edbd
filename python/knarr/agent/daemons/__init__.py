"""The runtime's daemon: starts knarr's own containerd, or connects to one or to Docker Engine.

The clients of these daemons are in `runtime/`.
"""
