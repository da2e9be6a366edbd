"""Starts knarr's own containerd, or connects to an existing CRI runtime or Docker Engine.

The clients of these daemons are in `runtime/`.
"""
