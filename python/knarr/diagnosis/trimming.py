"""Reduces objects to what the checks read, so that a diagnosis uses little memory and holds no secrets."""

import base64
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from knarr.client.protocol import Object, Resource
from knarr.client.resources import NAMESPACES, PERSISTENT_VOLUME_CLAIMS
from knarr.conventions.rollouts import ROLLED_BACK
from knarr.kits.crypto.pem import normalized_certificates
from knarr.kits.objects import at, controller_of, labels_of, namespace_of
from knarr.kits.text.timestamps import seconds_or_zero
from knarr.kits.text.wording import shorten
from knarr.volumes.conventions import tasks as volume_tasks

MESSAGE_MAX: Final = 4096  # Messages are shortened to this many characters, because users can write parts of them.
_CERTIFICATES_MAX: Final = 10  # the maximum number of certificates per Secret
_DATA_FIELDS: Final = frozenset(("f:data", "f:stringData", "f:binaryData"))
_SCHEDULE_FIELDS: Final = frozenset(("f:schedule", "f:suspend", "f:timeZone"))


def drop_unused_fields(resource: Resource, item: Object) -> Object:
    item["apiVersion"], item["kind"] = resource.api_version, resource.kind
    metadata = item["metadata"]
    metadata["name"] = metadata.get("name") or ""
    if len(metadata.get("ownerReferences") or ()) > 1 and resource != PERSISTENT_VOLUME_CLAIMS:
        metadata["ownerReferences"] = [owner] if (owner := controller_of(item)) else []
    if resource != NAMESPACES:  # A Namespace's messages are kept whole, because they list all that remains in it.
        _shorten_messages(item.get("status"))
    writers = metadata.pop("managedFields", None) or ()
    if resource.kind == "Deployment" and ROLLED_BACK in (metadata.get("annotations") or ()):
        metadata["managedFields"] = writers  # The managers tell whether a template was applied after the rollback.
    (metadata.get("annotations") or {}).pop("kubectl.kubernetes.io/last-applied-configuration", None)
    match resource.group_resource:
        case "configmaps" if _is_volume_task(item):
            item["keys"] = dict.fromkeys(sorted(item.get("data") or ()))
            item["written"] = 0
        case "secrets" | "configmaps":
            _summarize_data(item, writers)
        case "cronjobs.batch":
            _summarize_schedule_edits(item, writers)
        case "nodes":
            (item.get("status") or {}).pop("images", None)
        case "replicasets.apps" | "deployments.apps" | "statefulsets.apps" | "daemonsets.apps" | "jobs.batch":
            for field in ("containers", "initContainers", "volumes", "affinity"):
                (at(item, "spec", "template", "spec") or {}).pop(field, None)
        case "endpointslices.discovery.k8s.io":
            item["ready"] = count_ready_endpoints(item)
            item.pop("endpoints", None)
    return item


def count_ready_endpoints(endpoint_slice: Object) -> int:
    """Count a slice's ready endpoints. The slice may be whole or trimmed."""
    if "ready" in endpoint_slice:
        return int(endpoint_slice["ready"])
    return sum(at(each, "conditions", "ready") is not False for each in endpoint_slice.get("endpoints") or ())


def _is_volume_task(config_map: Object) -> bool:
    return namespace_of(config_map) == volume_tasks.NAMESPACE and volume_tasks.LABEL in labels_of(config_map)


def _summarize_data(item: Object, writers: Sequence[Object]) -> None:
    """Replace an object's data with the fields `keys`, `written` (the last write) and `certificates` (from tls.crt).

    If only the metadata was read, `keys` has just the keys that a field manager owns.
    """
    data = item.pop("data", None) or {}
    keys = {*data, *(item.pop("binaryData", None) or ())}
    owned = (field for each in writers for field in at(each, "fieldsV1", "f:data") or () if field != ".")
    item["keys"] = dict.fromkeys(sorted(keys or (field.removeprefix("f:") for field in owned)))
    times = (each.get("time") for each in writers if _DATA_FIELDS & {*(each.get("fieldsV1") or ())})
    item["written"] = max(map(seconds_or_zero, (item["metadata"].get("creationTimestamp"), *times)))
    item["certificates"] = ()
    if item["kind"] == "Secret" and data.get("tls.crt"):
        with suppress(ValueError):  # A Secret from the history cannot be decoded, because its values are hidden.
            text = base64.b64decode(data["tls.crt"]).decode(errors="replace")
            item["certificates"] = normalized_certificates(text)[:_CERTIFICATES_MAX]


def _summarize_schedule_edits(item: Object, writers: Sequence[Object]) -> None:
    """Add two times to a CronJob.

    `scheduleWritten`: the time from which the schedule is known to be unchanged and active.
    `resumed`: when somebody other than the author of the template last set `suspend`.
    """
    specs = [(seconds_or_zero(each.get("time")), at(each, "fieldsV1", "f:spec") or {}) for each in writers]
    created = seconds_or_zero(item["metadata"].get("creationTimestamp"))
    item["scheduleWritten"] = max([created, *(time for time, spec in specs if _SCHEDULE_FIELDS & spec.keys())])
    toggles = (time for time, spec in specs if "f:suspend" in spec and "f:jobTemplate" not in spec)
    item["resumed"] = max(toggles, default=0)


def _shorten_messages(status: object) -> None:
    """Shorten the messages of a status, because checks search them with patterns whose cost is not linear."""
    if not isinstance(status, dict):
        return
    holders = [status, *_list_at(status, "conditions")]
    for container in (*_list_at(status, "initContainerStatuses"), *_list_at(status, "containerStatuses")):
        holders += (at(container, "state", "waiting"), at(container, "state", "terminated"))
        holders.append(at(container, "lastState", "terminated"))
    for holder in holders:
        if isinstance(holder, dict) and isinstance(holder.get("message"), str):
            holder["message"] = shorten(holder["message"], MESSAGE_MAX)


def _list_at(item: Object, field: str) -> list[object]:
    found = item.get(field)
    return found if isinstance(found, list) else []
