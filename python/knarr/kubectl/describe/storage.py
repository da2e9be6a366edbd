"""PersistentVolumes, claims, and the classes and drivers behind them."""

from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, write_header, write_probed_conditions
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import format_bool, format_labels, format_local_time, join_values
from knarr.kubectl.describe.volumes import (
    describe_volume_source,
    format_access_modes,
    format_phase,
    storage_class,
    write_claim_fields,
)
from knarr.kubectl.session import Object

_DEFAULT_KEYS = ("storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class")


@describes("", "PersistentVolume")
def describe_persistent_volume(subject: Subject, text: Text) -> None:
    meta, spec = subject.meta, subject.spec
    write_header(subject, text, with_namespace=False)
    text.field("Finalizers", meta.get("finalizers") or [])
    text.field("StorageClass", storage_class(subject.item))
    text.field("Status", format_phase(subject.item))
    bound = spec.get("claimRef")
    text.field("Claim", f"{bound.get('namespace', '')}/{bound.get('name', '')}" if bound else "")
    text.field("Reclaim Policy", spec.get("persistentVolumeReclaimPolicy", ""))
    text.field("Access Modes", format_access_modes(spec.get("accessModes")))
    text.optional("VolumeMode", spec.get("volumeMode"))
    text.field("Capacity", (spec.get("capacity") or {}).get("storage", "0"))
    _describe_node_affinity(text, spec)
    text.field("Message", subject.status.get("message", ""))
    text.row("Source:")
    describe_volume_source(text.inside(4), spec, persistent=True)


def _describe_node_affinity(text: Text, spec: Object) -> None:
    required = (spec.get("nodeAffinity") or {}).get("required")
    if not required:
        text.field("Node Affinity")
        return
    text.field("Node Affinity", "")
    terms = required.get("nodeSelectorTerms")
    text.inside().field("Required Terms", "" if terms else "<none>")
    for at, term in enumerate(terms or []):
        found = (
            f"{each['key']} {each['operator'].lower()}"
            + (f" [{join_values(each['values'])}]" if each.get("values") else "")
            for each in term.get("matchExpressions") or []
        )
        text.inside(4).field(f"Term {at}", *found)


@describes("", "PersistentVolumeClaim")
def describe_volume_claim(subject: Subject, text: Text) -> None:
    write_claim_fields(text, subject.item)
    text.field("Used By", *sorted(_pods_using_claim(subject)))
    write_probed_conditions(subject, text, "LastProbeTime")


def _pods_using_claim(subject: Subject) -> list[str]:
    """The names of the pods that mount or own the claim."""
    owners = {owner["uid"] for owner in subject.meta.get("ownerReferences") or [] if owner["kind"] == "Pod"}
    return [
        pod["metadata"]["name"]
        for pod in subject.search("pods")
        if pod["metadata"]["uid"] in owners
        or any(
            (each.get("persistentVolumeClaim") or {}).get("claimName") == subject.name
            for each in pod["spec"].get("volumes") or []
        )
    ]


@describes("storage.k8s.io", "StorageClass")
def describe_storage_class(subject: Subject, text: Text) -> None:
    item, found = subject.item, subject.meta.get("annotations") or {}
    text.field("Name", subject.name)
    text.field("IsDefaultClass", "Yes" if any(found.get(name) == "true" for name in _DEFAULT_KEYS) else "No")
    text.field("Annotations", format_labels(found))
    text.field("Provisioner", item["provisioner"])
    text.field("Parameters", format_labels(item.get("parameters")))
    text.field("AllowVolumeExpansion", format_bool(item.get("allowVolumeExpansion")))
    inside = text.list_section("MountOptions", item.get("mountOptions"))
    for option in item.get("mountOptions") or ():
        inside.row(option)
    text.if_present("ReclaimPolicy", item, "reclaimPolicy")
    text.if_present("VolumeBindingMode", item, "volumeBindingMode")
    if item.get("allowedTopologies"):
        text.field("AllowedTopologies", "")
        for at, term in enumerate(item["allowedTopologies"]):
            chosen = term.get("matchLabelExpressions") or []
            text.inside().field(f"Term {at}", *(f"{each['key']} in [{join_values(each['values'])}]" for each in chosen))


@describes("storage.k8s.io", "VolumeAttributesClass")
def describe_attributes_class(subject: Subject, text: Text) -> None:
    text.field("Name", subject.name)
    text.field("Annotations", format_labels(subject.meta.get("annotations")))
    text.field("DriverName", subject.item["driverName"])
    text.field("Parameters", format_labels(subject.item.get("parameters")))


@describes("storage.k8s.io", "CSINode")
def describe_csi_node(subject: Subject, text: Text) -> None:
    write_header(subject, text, with_namespace=False)
    text.field("CreationTimestamp", format_local_time(subject.meta["creationTimestamp"]))
    spec = text.section("Spec")
    if subject.spec.get("drivers") is None:
        return
    drivers = spec.section("Drivers")
    for driver in subject.spec["drivers"]:
        inside = drivers.section(driver["name"])
        inside.field("Node ID", driver["nodeID"])
        if "count" in (driver.get("allocatable") or {}):
            inside.section("Allocatables").field("Count", driver["allocatable"]["count"])
        if driver.get("topologyKeys") is not None:
            inside.field("Topology Keys", driver["topologyKeys"])
