"""Kubernetes' sample device plugin on a kubelet and on knarr's agent."""
