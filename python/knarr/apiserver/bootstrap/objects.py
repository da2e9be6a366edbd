"""Creates and restores the bootstrap objects, with ordinary requests of the server's own user."""

import contextlib
import json
import logging
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from ipaddress import IPv4Network, IPv6Network, ip_address
from typing import Any

from knarr.api.scheduling_k8s_io.v1 import priorityclass
from knarr.apiserver.bootstrap import flow, optional, policy
from knarr.apiserver.local import Local
from knarr.errors import AlreadyExists, Conflict, Invalid, NotFound
from knarr.kits.crypto.pem import pem_blocks
from knarr.kits.objects import Object
from knarr.kits.text.timestamps import format_time

log = logging.getLogger("knarr.apiserver")

NAMESPACES = ("default", "kube-system", "kube-public", "kube-node-lease")
CONCURRENT_CREATES = 8  # Concurrent creates share the store's fsyncs. A new cluster has hundreds of roles and bindings.
MEMBERS_ANNOTATION = "knarr.dev/masters"
# The headers that identify the user to aggregated API servers, and the common name of the gateway's certificate.
REQUEST_HEADERS = {
    "requestheader-username-headers": "X-Remote-User",
    "requestheader-uid-headers": "X-Remote-Uid",
    "requestheader-group-headers": "X-Remote-Group",
    "requestheader-extra-headers-prefix": "X-Remote-Extra-",
    "requestheader-allowed-names": "front-proxy-client",
}


def ensure(local: Local, services: IPv4Network | IPv6Network, port: int, *, disabled: Collection[str] = ()) -> None:
    """Create the missing objects. `services` is the Service range, and `port` is the masters' API port."""
    _ensure_defaults(local, disabled)
    _ensure_service_range(local, services)
    create_missing(local, kubernetes_service(str(services[1]), port))
    _sync_dns_service(local, dns_service(str(services[10])), "dns" not in disabled)


def ensure_bare(local: Local, services: IPv4Network | IPv6Network, port: int) -> None:
    """Like `ensure`, but without the objects that only knarr has."""
    _ensure_namespaces_and_classes(local)
    _ensure_roles(local, _bare_policy())
    _ensure_service_range(local, services)
    create_missing(local, kubernetes_service(str(services[1]), port))


def kept_objects(
    services: IPv4Network | IPv6Network, port: int, disabled: Collection[str], is_bare: bool
) -> list[Object]:
    """The objects that the leader recreates if they are deleted, in the order of their creation."""
    skipped = (optional.METRICS_ROLE,) if "metrics" in disabled else ()
    kept = [*_namespaces_and_classes(), *(_bare_policy() if is_bare else _full_policy(skipped))]
    kept += [service_range(services), kubernetes_service(str(services[1]), port), _client_ca_config_map()]
    if not is_bare and "dns" not in disabled:
        kept.append(dns_service(str(services[10])))
    if not is_bare and "local-path" not in disabled:
        kept.append(optional.storage_class())
    return kept


def _bare_policy() -> list[Object]:
    return [each for each in policy.objects() if not each["metadata"]["name"].startswith("knarr:")]


def _full_policy(skipped: Collection[str]) -> list[Object]:
    return [each for each in (*policy.objects(), *policy.controller_roles()) if each["metadata"]["name"] not in skipped]


def _sync_dns_service(local: Local, wanted: Object, enabled: bool) -> None:
    """Create the Service kube-dns if DNS is enabled. Otherwise delete it, unless it belongs to a DNS add-on."""
    if enabled:
        with contextlib.suppress(Invalid):  # An add-on's Service already has this address. The nodes report the clash.
            create_missing(local, wanted)
    elif (found := local.get(wanted)) and not found["spec"].get("selector"):
        meta = found["metadata"]
        if meta.get("labels") == wanted["metadata"]["labels"] and not meta.get("annotations"):
            options = {"preconditions": {"resourceVersion": meta["resourceVersion"]}}
            with contextlib.suppress(NotFound, Conflict):
                local.request("delete", *local.of(wanted), meta["name"], body=options)


def _namespaces_and_classes() -> list[Object]:
    namespaces = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in NAMESPACES]
    return [*namespaces, *priority_classes(), *flow.objects()]


def _ensure_namespaces_and_classes(local: Local) -> None:
    for wanted in _namespaces_and_classes():
        create_missing(local, wanted)


def _ensure_defaults(local: Local, disabled: Collection[str]) -> None:
    """Create the objects that depend on no address."""
    _ensure_namespaces_and_classes(local)
    ensure_policy(local, skipped=(optional.METRICS_ROLE,) if "metrics" in disabled else ())
    if "metrics" in disabled:
        optional.free_metrics_server_role(local)
        optional.remove_metrics_role(local)
    if "local-path" in disabled:
        optional.remove_storage_class(local)
    else:
        optional.ensure_storage_class(local)


def _metadata(namespace: str, name: str, labels: dict[str, str]) -> Object:
    return {"name": name, "namespace": namespace, "labels": labels}


def _service(namespace: str, name: str, labels: dict[str, str], spec: Object) -> Object:
    return {"apiVersion": "v1", "kind": "Service", "metadata": _metadata(namespace, name, labels), "spec": spec}


def priority_classes() -> list[Object]:
    """The PriorityClasses of system-critical pods."""
    descriptions = {
        "system-node-critical": "Used for system critical pods that must not be moved from their current node.",
        "system-cluster-critical": (
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary."
        ),
    }
    return [
        {
            "apiVersion": "scheduling.k8s.io/v1",
            "kind": "PriorityClass",
            "metadata": {"name": name},
            "value": value,
            "description": descriptions[name],
        }
        for name, value in priorityclass.SYSTEM.items()
    ]


def ensure_policy(local: Local, skipped: Collection[str] = ()) -> None:
    _ensure_roles(local, _full_policy(skipped))


def _ensure_roles(local: Local, roles_and_bindings: Iterable[Object]) -> None:
    present: dict[tuple[str, str, str], Object] = {}
    for plural in ("clusterroles", "clusterrolebindings", "roles", "rolebindings"):
        for item in local.list(policy.GROUP, "v1", plural):
            meta = item["metadata"]
            present[plural, meta.get("namespace", ""), meta["name"]] = item
    missing = []
    for wanted in roles_and_bindings:
        meta = wanted["metadata"]
        plural = wanted["kind"].lower() + "s"
        found = present.get((plural, meta.get("namespace", ""), meta["name"]))
        if found is None:
            missing.append(wanted)
        elif found["metadata"].get("annotations", {}).get(policy.AUTOUPDATE) != "false":
            restored = add_missing_entries(found, wanted)
            if restored is not None:
                local.update(restored)
    _create_concurrently(local, missing)


def _create_concurrently(local: Local, objects: list[Object]) -> None:
    def create_share(first: int) -> None:
        for wanted in objects[first::CONCURRENT_CREATES]:
            local.create(wanted)

    with ThreadPoolExecutor(CONCURRENT_CREATES) as threads:
        list(threads.map(create_share, range(min(CONCURRENT_CREATES, len(objects)))))


def add_missing_entries(found: Object, wanted: Object) -> Object | None:
    """Return `found` with the missing rules or subjects of `wanted` added, or None if nothing is missing."""
    field = "subjects" if "roleRef" in wanted else "rules"
    if wanted.get("aggregationRule"):
        return None  # The aggregation controller owns this role's rules.
    missing = [each for each in wanted.get(field, []) if each not in (found.get(field) or [])]
    if not missing:
        return None
    # `found` may come from a list, whose items have no apiVersion and kind.
    type_meta = {key: wanted[key] for key in ("apiVersion", "kind")}
    return found | type_meta | {field: [*(found.get(field) or []), *missing]}


def _ensure_service_range(local: Local, services: IPv4Network | IPv6Network) -> None:
    wanted = service_range(services)
    create_missing(local, wanted)
    _mark_range_ready(local, wanted)


def create_service_range(local: Local, wanted: Object) -> None:
    local.create(wanted)
    _mark_range_ready(local, wanted)


def _mark_range_ready(local: Local, wanted: Object) -> None:
    found = local.get(wanted)
    if found is not None and not found.get("status"):
        with contextlib.suppress(Conflict):  # The controller also marks the range as ready.
            local.update(found | {"status": wanted["status"]}, "status")


def service_range(services: IPv4Network | IPv6Network) -> Object:
    """The ServiceCIDR of the cluster's own range, which is in use from the start."""
    ready = {
        "type": "Ready",
        "status": "True",
        "reason": "",
        "message": "Kubernetes default Service CIDR is ready",
        "lastTransitionTime": format_time(datetime.now(UTC)),
    }
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "ServiceCIDR",
        "metadata": {"name": "kubernetes"},
        "spec": {"cidrs": [str(services)]},
        "status": {"conditions": [ready]},
    }


def kubernetes_service(address: str, port: int) -> Object:
    """Service default/kubernetes. It has no selector, because `publish` writes its endpoints."""
    labels = {"component": "apiserver", "provider": "kubernetes"}
    ports = [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": port}]
    return _service("default", "kubernetes", labels, {"type": "ClusterIP", "clusterIP": address, "ports": ports})


def publish(local: Local, masters: list[str], port: int, members: Iterable[str] = ()) -> None:
    """Write the Endpoints and the EndpointSlice of Service default/kubernetes. `members` lists the ADDRESS:PORT of all
    masters, even those that are down, so that hosts can tell which masters were removed."""
    if not masters or any(ip_address(each).is_loopback for each in masters):
        return  # Pods cannot reach a loopback address, and Kubernetes rejects such endpoints.
    ports = [{"name": "https", "port": port, "protocol": "TCP"}]
    endpoints = {
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": _metadata("default", "kubernetes", {"endpointslice.kubernetes.io/skip-mirror": "true"}),
        "subsets": [{"addresses": [{"ip": each} for each in masters], "ports": ports}],
    }
    slice_: Object = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": _metadata("default", "kubernetes", {"kubernetes.io/service-name": "kubernetes"}),
        "addressType": "IPv6" if ":" in masters[0] else "IPv4",
        "endpoints": [{"addresses": [each], "conditions": {"ready": True}} for each in masters],
        "ports": ports,
    }
    create_or_update(local, endpoints, ("subsets",))
    found = local.get(slice_) or slice_
    annotations = found["metadata"].get("annotations", {}).copy()
    annotations.pop(MEMBERS_ANNOTATION, None)
    annotations |= {MEMBERS_ANNOTATION: listed} if (listed := " ".join(members)) else {}
    metadata = {key: value for key, value in found["metadata"].items() if key != "annotations"}
    metadata |= {"annotations": annotations} if annotations else {}
    create_or_update(local, slice_ | {"metadata": metadata}, ("endpoints", "ports", "metadata"))


def publish_client_ca(
    local: Local, authority: str, front_proxy_authority: str = "", prune: Callable[[str], str] = str
) -> None:
    """Publish the CAs and request headers that aggregated API servers must trust. Keeps any entries that others have
    added to the ConfigMap. `prune` removes retired CAs from a bundle."""
    desired = _client_ca_config_map()
    data = dict((local.get(desired) or {}).get("data") or {})
    for key, bundle in (("client-ca-file", authority), ("requestheader-client-ca-file", front_proxy_authority)):
        if bundle:
            present = prune(data.get(key, ""))
            data[key] = "".join(each for each in pem_blocks(bundle) or [bundle] if each not in present) + present
    for key, value in REQUEST_HEADERS.items() if front_proxy_authority else ():
        values = _json_list(data.get(key, "[]"))
        if value not in values:
            data[key] = json.dumps([*values, value], separators=(",", ":"))
    create_or_update(local, desired | {"data": data}, ("data",))


def _client_ca_config_map() -> Object:
    metadata = {"name": "extension-apiserver-authentication", "namespace": "kube-system"}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}


def _json_list(text: str) -> list[Any]:
    """Parse a JSON list. Invalid text gives an empty one."""
    try:
        value = json.loads(text)
    except ValueError:
        return []
    return value if isinstance(value, list) else []


def dns_service(address: str) -> Object:
    """Service kube-system/kube-dns. It has no selector, because each node serves DNS at the Service's address."""
    labels = {"k8s-app": "kube-dns", "kubernetes.io/name": "CoreDNS", "kubernetes.io/cluster-service": "true"}
    ports = [{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "dns-tcp", "port": 53, "protocol": "TCP"}]
    return _service("kube-system", "kube-dns", labels, {"clusterIP": address, "ports": ports})


def create_missing(local: Local, wanted: Object) -> None:
    if local.get(wanted) is None:
        with contextlib.suppress(AlreadyExists):  # A controller may have created the object meanwhile.
            local.create(wanted)


def create_or_update(local: Local, wanted: Object, fields: Iterable[str]) -> None:
    """Create an object or, if it exists, update only its `fields`."""
    found = local.get(wanted)
    if found is None:
        local.create(wanted)
        log.info("created a bootstrap object", extra={"kind": wanted["kind"], "object": wanted["metadata"]["name"]})
    elif any(found.get(field) != wanted.get(field) for field in fields):
        local.update(found | {field: wanted[field] for field in fields})
