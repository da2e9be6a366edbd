"""Connections to containers: exec and attach, copying files, and port forwarding."""
