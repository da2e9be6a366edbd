"""The child process that the leading master starts for `knarr.ingress`."""
