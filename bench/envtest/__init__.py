"""Start time and memory of `knarr envtest`."""
