"""What agents and controllers agree on about a Node's conditions."""

PODS_CANNOT_START = "PodsCannotStart"
"""The reason of a node whose only fault is that no new pod starts. Its pods, proxy and DNS server still work."""
NO_POD_NETWORK = "NoPodNetwork"
"""The reason of a node whose runtime works, and which waits for an add-on to provide the pod network."""
BEYOND_SHARE = "these namespaces have used up their share: "
"""In the message of DiskPressure, this text is followed by the namespaces that fill the disk."""
LARGEST_CLAIMS = "; the largest claims are "
"""In the message of DiskPressure, this text is followed by the claims that fill the disk."""


def serves_traffic(status: str | None, reason: str | None) -> bool:
    return status == "True" or (status, reason) == ("False", PODS_CANNOT_START)
