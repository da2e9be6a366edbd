"""NodeDeclaredFeatureValidator: refuses a resize that the pod's node cannot apply."""

from knarr.declare import Plugin

PLUGIN = Plugin("NodeDeclaredFeatureValidator", order=87, resources=frozenset({"/pods"}), reads=("nodes",))
