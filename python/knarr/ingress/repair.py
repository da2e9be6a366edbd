"""Recreates deleted objects of the built-in ingress, as long as the ingress is enabled.

The Secret kube-system/knarr-ingress has a copy of each object. The copies survive a restart and the deletion of the
objects' namespace. So the objects come back as they were, with the options, the ACME account and the address, and no
upgrade of knarr changes them.

Every master does this. `knarr ingress disable` changes the settings before it deletes anything, and this module reads
the settings after the objects. So nothing that the command has deleted comes back.
"""

import asyncio
import json
import logging
from contextlib import suppress
from typing import Final

from knarr.client import resources
from knarr.client.errors import AlreadyExists, Conflict, NotFound
from knarr.client.http import HttpClient
from knarr.client.informer import Informer, VersionSink
from knarr.client.protocol import Object, Resource
from knarr.ingress import health
from knarr.ingress import settings as names
from knarr.ingress.settings import COPIES, COPIES_NAMESPACE, MANAGER, NAME, NAMESPACE, IngressSettings, is_own
from knarr.kits.tasks import Latch, TaskSet
from knarr.network.family import FAMILIES
from knarr.network.virtual.pool import PREFERRED_ANNOTATION, parse_assignment

PAUSE_SECONDS: Final = 2.0  # the pause before a check, so that one check covers a series of changes
_KEPT: Final = (  # in the order of their creation
    (resources.NAMESPACES, NAMESPACE),
    (resources.SECRETS, names.ACCOUNT_SECRET),
    (resources.CONFIG_MAPS, names.SETTINGS),
    (resources.SERVICE_ACCOUNTS, NAME),
    (resources.CLUSTER_ROLES, "knarr-ingress"),
    (resources.CLUSTER_ROLE_BINDINGS, "knarr-ingress"),
    (resources.INGRESS_CLASSES, NAME),
    (resources.CONFIG_MAPS, NAME),
    (resources.CONFIG_MAPS, "traefik-plugin"),
    (resources.SERVICES, NAME),
    (resources.INGRESSES, "startup-probe"),
    (resources.DAEMON_SETS, NAME),
    (names.GATEWAY_CLASSES, NAME),
)
_ALLOCATED_FIELDS: Final = ("clusterIP", "clusterIPs", "ipFamilies", "healthCheckNodePort", "nodePort")
log = logging.getLogger(__name__)


async def run(client: HttpClient, changed: Latch) -> None:
    """Repair after each change of the objects, and return once the settings change. The caller sets `changed` when the
    settings or the copies change. Raises ApiError, Refusal."""
    settings = await health.load_settings(client)
    tasks, selector = TaskSet("ingress"), f"{names.MANAGED_BY}={MANAGER}"
    try:
        for resource in {resource for resource, _ in _KEPT if settings.enabled and _is_needed(resource, settings)}:
            sink, namespace = VersionSink(lambda *_: changed.set()), NAMESPACE if resource.namespaced else ""
            informer = Informer(client, resource, sink, namespace=namespace, label_selector=selector)
            tasks.supervise(resource.plural, informer.run)
        while True:
            await asyncio.sleep(PAUSE_SECONDS)
            changed.clear()
            if await health.load_settings(client) != settings:
                return
            await reconcile(client)
            await changed.wait()
    finally:
        await tasks.close()


async def reconcile(client: HttpClient) -> None:
    """Update the copies, and create what is missing. Raises ApiError, Refusal."""
    secret = await health.find_copies(client)
    live = {(resource, name): await health.find(client, resource, name) for resource, name in _KEPT}
    settings = await health.load_settings(client)
    if not settings.enabled:
        if secret:
            await forget(client)
        return
    saved = names.parse_copies(secret)
    copies: dict[str, Object] = {}
    missing = []
    for (resource, name), found in live.items():
        key = f"{resource.kind}/{name}"
        if not _is_needed(resource, settings):
            continue
        if found and is_own(found):
            copies[key] = _copy_of(found, saved.get(key))
        elif key in saved:
            copies[key] = saved[key]
            missing += [] if found else [(resource, name)]
    if copies != saved:
        await _save(client, secret, copies)
    namespace = live[resources.NAMESPACES, NAMESPACE]
    is_terminating = namespace is not None and "deletionTimestamp" in namespace["metadata"]
    for resource, name in missing:
        if not (resource.namespaced and is_terminating):
            await _create(client, resource, copies[f"{resource.kind}/{name}"])
    if (resources.SERVICE_ACCOUNTS, NAME) in missing and live[resources.DAEMON_SETS, NAME] and not is_terminating:
        await _replace_pods(client)


async def forget(client: HttpClient) -> None:
    """Delete the copies. Raises ApiError."""
    with suppress(NotFound):
        await client.delete(resources.SECRETS, COPIES, COPIES_NAMESPACE)


def _is_needed(resource: Resource, settings: IngressSettings) -> bool:
    return settings.gateway_api or resource != names.GATEWAY_CLASSES


def _copy_of(found: Object, before: Object | None) -> Object:
    """A copy of the object without the fields that the server and the controllers have set."""
    metadata = found["metadata"]
    copy = {key: value for key, value in found.items() if key != "status"}
    copy["metadata"] = {key: metadata[key] for key in ("name", "namespace", "labels") if key in metadata}
    annotations = dict(metadata.get("annotations") or {})
    annotations.pop("deprecated.daemonset.template.generation", None)
    if found["kind"] == "Namespace":
        copy.pop("spec", None)
    if found["kind"] == "Service":
        ports = [_without_allocations(each) for each in found["spec"]["ports"]]
        copy["spec"] = _without_allocations(found["spec"]) | {"ports": ports}
        earlier = (before or found)["metadata"].get("annotations", {}).get(PREFERRED_ANNOTATION)
        if addresses := _preferred_addresses(found, earlier or ""):
            annotations[PREFERRED_ANNOTATION] = addresses
    if annotations:
        copy["metadata"]["annotations"] = annotations
    return copy


def _preferred_addresses(service: Object, earlier: str) -> str:
    """A Service's present address of each family, or else its earlier address."""
    return ",".join(filter(None, (parse_assignment(service, each)[0] or each.ranges(earlier) for each in FAMILIES)))


def _without_allocations(fields: Object) -> Object:
    return {key: value for key, value in fields.items() if key not in _ALLOCATED_FIELDS}


async def _replace_pods(client: HttpClient) -> None:
    """Replace Traefik's pods, because their tokens belong to the deleted ServiceAccount."""
    uid = (await client.get(resources.SERVICE_ACCOUNTS, NAME, NAMESPACE))["metadata"]["uid"]
    patch = {"spec": {"template": {"metadata": {"annotations": {"knarr.dev/account": uid}}}}}
    await client.patch(resources.DAEMON_SETS, NAME, patch, NAMESPACE)


async def _save(client: HttpClient, secret: Object | None, copies: dict[str, Object]) -> None:
    body = secret or names.own_object("Secret", COPIES, COPIES_NAMESPACE)
    body = body | {"stringData": {names.COPIES_KEY: json.dumps(copies)}}
    with suppress(AlreadyExists, Conflict, NotFound):  # A concurrent write triggers another check anyway.
        if secret:
            await client.update(resources.SECRETS, COPIES, body, COPIES_NAMESPACE)
        else:
            await client.create(resources.SECRETS, body, COPIES_NAMESPACE)


async def _create(client: HttpClient, resource: Resource, copy: Object) -> None:
    """Apply a saved object as `knarr ingress enable` does, so that `enable` can later remove its fields."""
    name = copy["metadata"]["name"]
    where = "/".join(filter(None, (resource.plural, copy["metadata"].get("namespace"), name)))
    try:
        await client.apply(resource, name, copy, NAMESPACE, field_manager=MANAGER)
    except NotFound as error:  # The object's CRD is gone too, which `knarr status` reports.
        log.warning("could not create a deleted object again", extra={"object": where, "error": error.message})
    else:
        log.warning("created a deleted object again", extra={"object": where})
