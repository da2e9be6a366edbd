"""How a pod asks for volumes that start with its image's files, as Docker's do."""

from typing import Final

#: An annotation of the pod, with the names of the volumes, separated by commas.
FILL_VOLUMES: Final = "knarr.dev/fill-volumes"
