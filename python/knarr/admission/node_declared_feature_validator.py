"""NodeDeclaredFeatureValidator: refuses a resize that the pod's node cannot apply. It also refuses a pod that an old
agent would start incorrectly."""

from knarr.declare import Plugin

PLUGIN = Plugin("NodeDeclaredFeatureValidator", order=87, resources=frozenset({"/pods"}), reads=("nodes",))
