"""Connections to containers, for `exec`, `attach`, `cp` and `port-forward`."""
