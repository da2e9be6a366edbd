"""Which deleted objects come back, in which form and in which order. Pure."""

import copy
import re
from collections.abc import Iterable
from typing import Final

from knarr.client import resources as kinds
from knarr.client.built_in_groups import BUILT_IN_GROUPS
from knarr.client.protocol import Object
from knarr.kits.objects import at, find_controller, has_ended, is_condition_true, labels_of, owners_of
from knarr.undo.objects import Key
from knarr.undo.plan import Note
from knarr.undo.reversal import COUNTERS

ACCOUNT_TOKEN: Final = "kubernetes.io/service-account-token"
_BOOTSTRAP_TOKEN: Final = "bootstrap.kubernetes.io/token"
#: The order of creation. The kinds in this list come first, because other objects need them. Workloads follow, so that
#: no pod starts without its policies. Custom objects come after workloads, so that the webhooks for custom objects can
#: start first. This order also keeps an operator from recreating an object that the undo is about to restore.
#: In the list, quotas come late, because they could refuse objects that existed before them. Bindings come last, so
#: that a tenant gets its rights only after its limits are in place.
_FIRST: Final = (
    (kinds.CUSTOM_RESOURCE_DEFINITIONS, kinds.NAMESPACES),
    (kinds.STORAGE_CLASSES, kinds.PRIORITY_CLASSES, kinds.RUNTIME_CLASSES, kinds.INGRESS_CLASSES, kinds.DEVICE_CLASSES),
    (kinds.SERVICE_ACCOUNTS, kinds.CLUSTER_ROLES, kinds.ROLES),
    (kinds.NETWORK_POLICIES, kinds.SECRETS, kinds.CONFIG_MAPS),
    (kinds.PERSISTENT_VOLUMES,),
    (kinds.PERSISTENT_VOLUME_CLAIMS, kinds.RESOURCE_CLAIMS, kinds.RESOURCE_CLAIM_TEMPLATES),
    (kinds.SERVICES,),
    (kinds.LIMIT_RANGES, kinds.RESOURCE_QUOTAS, kinds.VALIDATING_ADMISSION_POLICIES),
    (kinds.VALIDATING_ADMISSION_POLICY_BINDINGS,),
    (kinds.CLUSTER_ROLE_BINDINGS, kinds.ROLE_BINDINGS),
)
_RANKS: Final = {(each.group, each.plural): index for index, group in enumerate(_FIRST) for each in group}
#: These kinds are created last. While their backing server is missing, they could make other creations fail.
_LAST: Final = (kinds.MUTATING_WEBHOOK_CONFIGURATIONS, kinds.VALIDATING_WEBHOOK_CONFIGURATIONS, kinds.API_SERVICES)
_MADE_BY_THE_CLUSTER: Final = (
    kinds.CSI_NODES,
    kinds.CSI_STORAGE_CAPACITIES,
    kinds.EVENTS,
    kinds.IP_ADDRESSES,
    kinds.LEASES,
    kinds.POD_CERTIFICATE_REQUESTS,
    kinds.RESOURCE_SLICES,
    kinds.VOLUME_ATTACHMENTS,
)
_HOLDING_DATA: Final = (kinds.PERSISTENT_VOLUME_CLAIMS, kinds.PERSISTENT_VOLUMES, kinds.SECRETS, kinds.CONFIG_MAPS)
#: If an object of these kinds had an owner, the history does not keep the object's deletion for long.
_SHORT_LIVED: Final = (kinds.PODS, kinds.REPLICA_SETS, kinds.CONTROLLER_REVISIONS, kinds.ENDPOINT_SLICES)
_AUTOMANAGED_LABEL: Final = "kube-aggregator.kubernetes.io/automanaged"
_OWNERS_WITHOUT_CONTROLLER: Final = ("ConfigMap", "Namespace", "Secret", "ServiceAccount")
_KEPT_METADATA: Final = ("name", "namespace", "labels", "annotations", "finalizers")
_DELETION_FINALIZERS: Final = ("foregroundDeletion", "orphan", "customresourcecleanup.apiextensions.k8s.io")
_BINDING_ANNOTATIONS: Final = (
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.beta.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
)
_JOB_UID_LABELS: Final = ("controller-uid", "batch.kubernetes.io/controller-uid")
_JOB_ENDS: Final = ("Complete", "Failed", "SuccessCriteriaMet", "FailureTarget")


def rank(key: Key) -> int:
    """The rank of an object's kind. Objects are created in this order, and deleted in reverse order."""
    default = len(_FIRST) + (2 if key.is_a(*_LAST) else key.is_custom)
    return _RANKS.get((key.group, key.plural), default)


def is_automatic(key: Key, item: Object) -> bool:
    """Whether the cluster makes and removes this object by itself, so that an undo does neither."""
    if key.is_a(*_MADE_BY_THE_CLUSTER) or (key.is_a(kinds.CONFIG_MAPS) and key.name == "kube-root-ca.crt"):
        return True
    if key.is_a(kinds.ENDPOINTS):
        return labels_of(item).get("endpoints.kubernetes.io/managed-by") == "endpoint-controller"
    return key.is_a(kinds.API_SERVICES) and _AUTOMANAGED_LABEL in labels_of(item)


def is_made_anew(key: Key, item: Object) -> bool:
    """Whether a controller is sure to recreate an object.

    Operators do not count. An operator may have recorded that its work is done, and then it does not repeat the work.
    It also cannot recreate an object that is a record of a past event.
    """
    owner = find_controller(owners_of(item)) or {}
    is_built_in = owner.get("apiVersion", "").rpartition("/")[0] in BUILT_IN_GROUPS
    return is_derived(key, item) and (is_built_in or key.is_a(*_SHORT_LIVED))


def is_replaceable(key: Key, item: Object) -> bool:
    """Whether the undo can let an operator recreate this object without losing anything."""
    return is_derived(key, item) and not key.is_custom and not key.is_a(kinds.JOBS)


def is_derived(key: Key, item: Object) -> bool:
    """Whether a controller has derived an object from its owner.

    Objects that hold data, such as claims and Secrets, do not count, except for a pod's ephemeral claim.
    """
    owner = find_controller(owners_of(item))
    if owner is None or (owner.get("apiVersion") == "v1" and owner.get("kind") in _OWNERS_WITHOUT_CONTROLLER):
        return False
    is_ephemeral = owner.get("kind") == "Pod" and key.name.startswith(f"{owner.get('name')}-")
    return is_ephemeral or not key.is_a(*_HOLDING_DATA)


def is_own_record(key: Key) -> bool:
    """Whether knarr keeps its own state in this object, such as a task or the stage of a key rotation."""
    is_plain = key.is_a(kinds.CONFIG_MAPS, kinds.SECRETS)
    return is_plain and key.namespace == "kube-system" and key.name.startswith("knarr-")


def is_default_account(key: Key) -> bool:
    """Whether this is a default ServiceAccount. A controller recreates it at once, but without custom settings."""
    return key.is_a(kinds.SERVICE_ACCOUNTS) and key.name == "default"


def is_bootstrap_token(key: Key, item: Object) -> bool:
    return key.is_a(kinds.SECRETS) and item.get("type") == _BOOTSTRAP_TOKEN


def reason_to_leave_deleted(key: Key, item: Object) -> Note | None:
    if is_bootstrap_token(key, item):
        return Note(f"{key} stays deleted, because its token would be valid again", "run `knarr token create`", key)
    if key.is_a(kinds.NODES):
        text = f"{key} does not come back as it was, because only its host can register it"
        return Note(text, "if it is missing, run `knarr join` there. Then set its labels and taints again", key)
    if key.is_a(kinds.CERTIFICATE_SIGNING_REQUESTS):
        return Note(f"{key} stays deleted, because it would be signed in your name", "send a new request", key)
    if key.is_a(kinds.PODS) and has_ended(item) and at(item, "spec", "restartPolicy") != "Always":
        return Note(f"{key} stays deleted, because it had ended and would run again", key=key)
    return None


def new_body(key: Key, item: Object) -> tuple[Object, Note | None]:
    """The object to create, without its owners, and an optional warning about a difference from the deleted object."""
    body = copy.deepcopy({name: value for name, value in item.items() if name != "status"})
    metadata = {name: body["metadata"].get(name) for name in _KEPT_METADATA}
    metadata["finalizers"] = [each for each in metadata["finalizers"] or () if each not in _DELETION_FINALIZERS]
    body["metadata"] = metadata
    _drop(metadata["annotations"], COUNTERS)
    note = None
    if key.is_a(kinds.PERSISTENT_VOLUME_CLAIMS):
        _drop(metadata["annotations"], _BINDING_ANNOTATIONS)
    elif key.is_a(kinds.PERSISTENT_VOLUMES):
        _drop(body["spec"].get("claimRef"), ("uid", "resourceVersion"))
    elif key.is_a(kinds.SECRETS) and body.get("type") == ACCOUNT_TOKEN:
        _drop(body, ("data",))
        _drop(metadata["annotations"], ("kubernetes.io/service-account.uid",))
        note = Note(f"{key} gets a new token, and the old one stays invalid", key=key)
    elif key.is_a(kinds.PODS):
        _drop(body["spec"], ("ephemeralContainers", *([] if _has_chosen_node(item) else ["nodeName"])))
    elif key.is_a(kinds.JOBS):
        note = _prepare_job(key, item, body)
    elif key.is_custom and item.get("status"):
        body["status"] = copy.deepcopy(item["status"])
        metadata["generation"] = item["metadata"].get("generation")  # The status says which generation it describes.
    body["metadata"] = {name: value for name, value in metadata.items() if value}
    return body, note


def without_taken_ports(key: Key, body: Object, causes: Iterable[Object]) -> tuple[Object, Note] | None:
    """Remove the refused address or node ports from a Service. Returns the Service and a note about the change.

    Returns None if the server has refused anything else.
    """
    spec = copy.deepcopy(body["spec"])
    lost: list[str] = []
    for cause in causes:
        field = cause.get("field", "")
        if "alloc" not in cause.get("message", "") and "valid range" not in cause.get("message", ""):
            return None
        if field.startswith("spec.clusterIP") and spec.get("clusterIP"):
            lost += (f"address {each}" for each in _drop_addresses(spec, cause["message"]))
        elif field == "spec.healthCheckNodePort" and spec.get("healthCheckNodePort"):
            lost.append(f"node port {spec.pop('healthCheckNodePort')}")
        elif (match := re.fullmatch(r"spec\.ports\[(\d+)]\.nodePort", field)) and (
            port := spec["ports"][int(match[1])].pop("nodePort", None)
        ):
            lost.append(f"node port {port}")
    if not lost:
        return None
    return body | {"spec": spec}, Note(f"{key} cannot have its former {' and '.join(lost)}, and gets another", key=key)


def _drop_addresses(spec: Object, message: str) -> list[str]:
    """Drop the cluster IPs that the server has refused, and return them.

    If the first address is refused, drop both, because the second address cannot be requested without the first.
    """
    first, *others = spec.get("clusterIPs") or [spec["clusterIP"]]
    if others and f"allocate IP {others[0]}:" in message:
        spec["clusterIPs"] = [first]
        return others
    _drop(spec, ("clusterIP", "clusterIPs"))
    return [first, *others]


def _prepare_job(key: Key, item: Object, body: Object) -> Note | None:
    spec = body["spec"]
    if not spec.get("manualSelector"):  # The generated selector and labels hold the old Job's uid, so drop them.
        _drop(spec, ("selector",))
        _drop(body["metadata"]["labels"], _JOB_UID_LABELS)
        _drop(at(spec, "template", "metadata", "labels"), _JOB_UID_LABELS)
    if not any(is_condition_true(item, each) for each in _JOB_ENDS):
        return None if spec.get("suspend") else Note(f"{key} had not finished, and starts from the beginning", key=key)
    spec["suspend"] = True
    hint = f"""to run it again: knarr patch {key.arguments} -p '{{"spec":{{"suspend":false}}}}'"""
    return Note(f"{key} had finished, so it comes back suspended", hint, key)


def _has_chosen_node(pod: Object) -> bool:
    """Whether the pod's author has set nodeName. A nodeName from the scheduler has no field manager."""
    managers = at(pod, "metadata", "managedFields") or ()
    return any(at(each, "fieldsV1", "f:spec", "f:nodeName") is not None for each in managers)


def _drop(item: Object | None, names: Iterable[str]) -> None:
    for name in names:
        (item or {}).pop(name, None)
