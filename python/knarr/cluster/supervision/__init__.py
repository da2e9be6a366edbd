"""Starts, watches and stops the processes of a host, with or without systemd."""
