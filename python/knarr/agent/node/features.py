"""What the Node's status says about the agent's abilities."""

from collections.abc import Mapping
from typing import Any

from ..runtime import RuntimeInfo

DECLARED_FEATURES = (
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
)
"""The scheduler and the admission of resizes keep pods that need one of these away from nodes that lack it."""


def runtime_handlers(info: RuntimeInfo) -> list[dict[str, Any]]:
    return [
        {
            "name": name,
            "features": {"recursiveReadOnlyMounts": each.recursive_readonly, "userNamespaces": each.user_namespaces},
        }
        for name, each in sorted(info.handler_features.items())
    ]


def without_features(status: Mapping[str, Any]) -> dict[str, Any]:
    """Remove the feature fields from a status. The masters drop these fields until every master is upgraded."""
    info = {key: value for key, value in status["nodeInfo"].items() if key != "runningInUserNamespace"}
    return {key: value for key, value in status.items() if key != "declaredFeatures"} | {"nodeInfo": info}
