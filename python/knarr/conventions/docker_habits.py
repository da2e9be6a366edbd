"""Annotations with which a pod asks its node for behaviour of Docker that Kubernetes has no field for."""

from typing import Final

#: The names of the volumes that start with the image's files, separated by commas.
FILL_VOLUMES: Final = "knarr.dev/fill-volumes"
#: A name in the image's /etc/passwd. It replaces only the image's USER, so runAsUser and runAsNonRoot still apply.
USER_NAME: Final = "knarr.dev/user-name"
#: A JSON object with the uid of a claim for each path. When the pod ends, its node keeps what the first container has
#: in its image's VOLUME at that path, and fills that claim with those files instead of the image's.
HAND_OVER: Final = "knarr.dev/hand-over"
