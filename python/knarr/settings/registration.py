"""The initial labels and taints of a Node: `--labels` and `--taints`, like kubelet's --node-labels and
--register-with-taints."""

from collections.abc import Iterable

from knarr.cluster.refusal import Refusal
from knarr.values import label_value, qualified_name

EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
# Kubernetes' own labels that a node may set on itself. Source: KEP-279 (NodeRestriction).
OWN_LABELS = frozenset(
    {
        "node.kubernetes.io/instance-type",
        "topology.kubernetes.io/region",
        "topology.kubernetes.io/zone",
        "beta.kubernetes.io/instance-type",
        "failure-domain.beta.kubernetes.io/region",
        "failure-domain.beta.kubernetes.io/zone",
    }
)
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"  # A taint that the cloud controller removes.
CONTROL_PLANE_TAINT = f"{CONTROL_PLANE}:NoSchedule"
OWN_DOMAINS = ("kubelet.kubernetes.io", "node.kubernetes.io")


def parse_labels(given: Iterable[str]) -> dict[str, str]:
    """Parse KEY=VALUE items into a Node's labels. Raises Refusal."""
    found = {}
    for text in given:
        key, equals, value = text.partition("=")
        if not equals or qualified_name(key) or label_value(value):
            raise Refusal(f"--labels {text!r} is not a label", "use KEY=VALUE, such as disk=ssd")
        domain = key.rpartition("/")[0]
        is_reserved = any(domain == each or domain.endswith(f".{each}") for each in ("kubernetes.io", "k8s.io"))
        is_allowed = any(domain == each or domain.endswith(f".{each}") for each in OWN_DOMAINS)
        if is_reserved and not is_allowed and key not in OWN_LABELS:
            raise Refusal(f"--labels {text}: nodes may not set this label themselves", "set it with `knarr label node`")
        found[key] = value
    return found


def parse_taints(given: Iterable[str]) -> list[dict[str, str]]:
    """Parse KEY[=VALUE]:EFFECT items into a Node's taints. Raises Refusal."""
    found = []
    for text in given:
        pair, _, effect = text.rpartition(":")
        key, _, value = pair.partition("=")
        if effect not in EFFECTS or qualified_name(key) or label_value(value):
            raise Refusal(
                f"--taints {text!r} is not a taint", f"use KEY=VALUE:EFFECT, EFFECT one of {', '.join(EFFECTS)}"
            )
        found.append({"key": key, "effect": effect} | ({"value": value} if value else {}))
    return found


def initial_taints(given: tuple[str, ...], is_control_plane_only: bool, cloud_provider: str) -> tuple[str, ...]:
    """The given taints, and those that other settings imply."""
    own = (CONTROL_PLANE_TAINT,) if is_control_plane_only else ()
    is_listed = any(each.startswith(UNINITIALIZED) for each in given)
    needs_cloud = cloud_provider == "external" and not is_listed
    cloud = (f"{UNINITIALIZED}=true:NoSchedule",) if needs_cloud else ()
    return tuple(dict.fromkeys((*given, *own, *cloud)))
