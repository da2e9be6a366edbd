"""Parts of the HorizontalPodAutoscaler controller: the replica calculation and the scaling rate limits."""
