"""Processes, memory, files and network namespaces of this machine."""
