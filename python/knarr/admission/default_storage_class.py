"""DefaultStorageClass: assigns the default StorageClass to a claim without a class."""

from knarr.declare import Plugin

PLUGIN = Plugin(
    "DefaultStorageClass",
    order=60,
    resources=frozenset({"/persistentvolumeclaims"}),
    reads=("storageclasses",),
)
