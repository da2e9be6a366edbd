"""For `knarr status`: the built-in parts that are still enabled, although a replacement does their work."""

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Final

from knarr.cluster.config import Config
from knarr.network.balancer_status import CONFLICT_CONDITION, is_foreign, status_managers
from knarr.network.virtual.pool import parse_pool
from knarr.status.reads import find, list_all

NAMES_MAX: Final = 5


def format_some_names(names: Sequence[str]) -> str:
    return ", ".join(names[:NAMES_MAX]) + (" and others" if names[NAMES_MAX:] else "")


def _own_addresses(config: Config) -> set[str]:
    statuses = (node.get("status", {}) for node in list_all(config, "/api/v1/nodes"))
    addresses = {each["address"] for status in statuses for each in status.get("addresses") or ()}
    return addresses.union(parse_pool(config.load_balancer_pool))


def _other_load_balancer(config: Config) -> str:
    own_addresses = cache(partial(_own_addresses, config))
    for service in list_all(config, "/api/v1/services", fieldSelector="spec.type=LoadBalancer"):
        if service["spec"].get("loadBalancerClass"):
            continue
        metadata, status = service["metadata"], service.get("status", {})
        name = f"{metadata['namespace']}/{metadata['name']}"
        ingress, managed_fields = status.get("loadBalancer", {}).get("ingress"), metadata.get("managedFields")
        if is_foreign(ingress, status.get("conditions"), managed_fields, own_addresses):
            writer = next(iter(status_managers(managed_fields)), "unknown")
            return f"another controller ({writer!r}) sets the address of Service {name}"
        if any(each["type"] == CONFLICT_CONDITION for each in status.get("conditions") or ()):
            return f"another controller keeps removing the addresses of Service {name}"
    return ""


def _other_local_path(config: Config) -> str:
    defaults = {}
    for each in list_all(config, "/apis/storage.k8s.io/v1/storageclasses"):
        name, annotations = each["metadata"]["name"], each["metadata"].get("annotations", {})
        if each["provisioner"].endswith(("rancher.io/local-path", "local-path-provisioner")):
            return f"the StorageClass {name} belongs to {each['provisioner']}"
        if any(
            annotations.get(f"storageclass.{beta}kubernetes.io/is-default-class") == "true" for beta in ("", "beta.")
        ):
            defaults[name] = each["provisioner"] == "knarr.dev/local-path"
    if len(set(defaults.values())) > 1:
        return f"the StorageClasses {format_some_names(list(defaults))} are all default, so the newest one is used"
    if find(config, "/apis/rbac.authorization.k8s.io/v1/clusterroles/local-path-provisioner-role"):
        return "Rancher's local-path-provisioner is installed, but has no StorageClass"
    return ""


def _other_metrics(config: Config) -> str:
    for each in list_all(config, "/apis/apiregistration.k8s.io/v1/apiservices"):
        if each["spec"].get("group") == "metrics.k8s.io" and (service := each["spec"].get("service")):
            return f"the Service {service['namespace']}/{service['name']} serves metrics.k8s.io"
    return ""


FINDERS: Final[dict[str, Callable[[Config], str]]] = {
    # Each function describes the part's replacement, or returns "". It runs on masters, and only while the part is on.
    "load-balancer": _other_load_balancer,
    "local-path": _other_local_path,
    "metrics": _other_metrics,
}
