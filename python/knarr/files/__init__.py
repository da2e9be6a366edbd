"""Reads the files that users write: manifests, and the configuration of knarr and of Kubernetes' components."""
