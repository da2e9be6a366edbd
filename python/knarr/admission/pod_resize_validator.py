"""PodResizeValidator: rejects a resize beyond what the pod's node can allocate, or on a node that is not Linux."""

from knarr.declare import Plugin

PLUGIN = Plugin("PodResizeValidator", order=88, resources=frozenset({"/pods"}), reads=("nodes",))
