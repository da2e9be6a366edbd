"""PodResizeValidator: rejects a resize if the pod's node cannot allocate that much, or does not run Linux."""

from knarr.declare import Plugin

PLUGIN = Plugin("PodResizeValidator", order=88, resources=frozenset({"/pods"}), reads=("nodes",))
