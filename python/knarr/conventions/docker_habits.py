"""Annotations with which a pod asks its node for what Docker does, and Kubernetes has no field for."""

from typing import Final

#: The names of the volumes that start with the image's files, separated by commas.
FILL_VOLUMES: Final = "knarr.dev/fill-volumes"
#: A name in the image's /etc/passwd. It replaces the image's USER, so runAsUser and runAsNonRoot still decide.
USER_NAME: Final = "knarr.dev/user-name"
