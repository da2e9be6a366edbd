"""Builds objects from flags, for `create`, `run`, `expose` and `debug`."""
