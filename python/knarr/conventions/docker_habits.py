"""Pod annotations that ask the node to behave like Docker, where Kubernetes has no field for that behaviour."""

from typing import Final

#: A comma-separated list of volume names. These volumes are initialized with the image's files.
FILL_VOLUMES: Final = "knarr.dev/fill-volumes"
#: A name in the image's /etc/passwd. It replaces only the image's USER, so runAsUser and runAsNonRoot still apply.
USER_NAME: Final = "knarr.dev/user-name"
#: A JSON object that maps the path of an image's VOLUME to the uid of a claim. When the pod ends, the node saves the
#: first container's files at that path. The claim is then filled with the saved files instead of the image's files.
HAND_OVER: Final = "knarr.dev/hand-over"
