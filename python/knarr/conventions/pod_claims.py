"""The claims that a pod uses."""

from collections.abc import Mapping
from typing import Any


def claim_names(pod: Mapping[str, Any]) -> list[str]:
    """The names of a pod's claims, including those that are made for its ephemeral volumes."""
    names = []
    for volume in pod["spec"].get("volumes") or ():
        if "ephemeral" in volume:
            names.append(f"{pod['metadata']['name']}-{volume['name']}")
        elif claim := volume.get("persistentVolumeClaim"):
            names.append(claim["claimName"])
    return names
