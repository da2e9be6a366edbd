"""Describes pod volumes and the sources of PersistentVolumes. Most types just list their fields."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from knarr.codec import Quantity
from knarr.kubectl.describe.subject import write_reference
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import annotation_lines, field_name, format_age, join_values, label_lines, shorten
from knarr.kubectl.session import Object

#: Maps a title to its field name, where `field_name` cannot derive the name from the title.
_FIELD_NAMES: Final = {
    "CephMonitors": "monitors",
    "DiscoveryCHAPAuth": "chapAuthDiscovery",
    "EndpointsName": "endpoints",
    "FSType": "fsType",
    "HostPathType": "type",
    "IQN": "iqn",
    "ISCSIInterface": "iscsiInterface",
    "PDName": "pdName",
    "RBDImage": "image",
    "RBDPool": "pool",
    "RadosUser": "user",
    "SessionCHAPAuth": "chapAuthSession",
}

_SCALE_IO: Final = ("Gateway", "System", "Protection Domain", "Storage Pool", "Storage Mode", "VolumeName")
#: The description of each type of volume, and the titles of the fields to show.
_TYPES: Final[dict[str, tuple[str, tuple[str, ...]]]] = {
    "hostPath": ("HostPath (bare host directory volume)", ("Path", "HostPathType")),
    "gcePersistentDisk": (
        "GCEPersistentDisk (a Persistent Disk resource in Google Compute Engine)",
        ("PDName", "FSType", "Partition", "ReadOnly"),
    ),
    "awsElasticBlockStore": (
        "AWSElasticBlockStore (a Persistent Disk resource in AWS)",
        ("VolumeID", "FSType", "Partition", "ReadOnly"),
    ),
    "gitRepo": ("GitRepo (a volume that is pulled from git when the pod is created)", ("Repository", "Revision")),
    "secret": ("Secret (a volume populated by a Secret)", ("SecretName", "Optional")),
    "configMap": ("ConfigMap (a volume populated by a ConfigMap)", ("Name", "Optional")),
    "nfs": ("NFS (an NFS mount that lasts the lifetime of a pod)", ("Server", "Path", "ReadOnly")),
    "iscsi": (
        "ISCSI (an ISCSI Disk resource that is attached to a kubelet's host machine and then exposed to the pod)",
        (
            "TargetPortal",
            "IQN",
            "Lun",
            "ISCSIInterface",
            "FSType",
            "ReadOnly",
            "Portals",
            "DiscoveryCHAPAuth",
            "SessionCHAPAuth",
            "SecretRef",
            "InitiatorName",
        ),
    ),
    "glusterfs": (
        "Glusterfs (a Glusterfs mount on the host that shares a pod's lifetime)",
        ("EndpointsName", "Path", "ReadOnly"),
    ),
    "persistentVolumeClaim": (
        "PersistentVolumeClaim (a reference to a PersistentVolumeClaim in the same namespace)",
        ("ClaimName", "ReadOnly"),
    ),
    "rbd": (
        "RBD (a Rados Block Device mount on the host that shares a pod's lifetime)",
        ("CephMonitors", "RBDImage", "FSType", "RBDPool", "RadosUser", "Keyring", "SecretRef", "ReadOnly"),
    ),
    "quobyte": (
        "Quobyte (a Quobyte mount on the host that shares a pod's lifetime)",
        ("Registry", "Volume", "ReadOnly"),
    ),
    "azureDisk": (
        "AzureDisk (an Azure Data Disk mount on the host and bind mount to the pod)",
        ("DiskName", "DiskURI", "Kind", "FSType", "CachingMode", "ReadOnly"),
    ),
    "vsphereVolume": (
        "vSphereVolume (a Persistent Disk resource in vSphere)",
        ("VolumePath", "FSType", "StoragePolicyName"),
    ),
    "cinder": ("Cinder (a Persistent Disk resource in OpenStack)", ("VolumeID", "FSType", "ReadOnly", "SecretRef")),
    "photonPersistentDisk": (
        "PhotonPersistentDisk (a Persistent Disk resource in photon platform)",
        ("PdID", "FSType"),
    ),
    "portworxVolume": ("PortworxVolume (a Portworx Volume resource)", ("VolumeID",)),
    "scaleIO": (
        "ScaleIO (a persistent volume backed by a block device in ScaleIO)",
        (*_SCALE_IO, "FSType", "ReadOnly"),
    ),
    "cephfs": (
        "CephFS (a CephFS mount on the host that shares a pod's lifetime)",
        ("Monitors", "Path", "User", "SecretFile", "SecretRef", "ReadOnly"),
    ),
    "storageos": (
        "StorageOS (a StorageOS Persistent Disk resource)",
        ("VolumeName", "VolumeNamespace", "FSType", "ReadOnly"),
    ),
    "azureFile": (
        "AzureFile (an Azure File Service mount on the host and bind mount to the pod)",
        ("SecretName", "ShareName", "ReadOnly"),
    ),
    "flexVolume": (
        "FlexVolume (a generic volume resource that is provisioned/attached using an exec based plugin)",
        ("Driver", "FSType", "SecretRef", "ReadOnly", "Options"),
    ),
    "flocker": ("Flocker (a Flocker volume mounted by the Flocker agent)", ("DatasetName", "DatasetUUID")),
    "local": ("LocalVolume (a persistent volume backed by local storage on a node)", ("Path",)),
    "image": ("Image (a container image or OCI artifact)", ("Reference", "PullPolicy")),
}

#: The volume types that have more fields in a PersistentVolume than in a pod, and the titles to show there.
_PERSISTENT: Final = {
    "glusterfs": ("EndpointsName", "EndpointsNamespace", "Path", "ReadOnly"),
    "azureFile": ("SecretName", "SecretNamespace", "ShareName", "ReadOnly"),
    "scaleIO": (*_SCALE_IO, "SecretName", "SecretNamespace", "FSType", "ReadOnly"),
}

#: The value to show when a field is missing. The default for all other fields is "".
_MISSING: Final[dict[str, object]] = {
    "readOnly": False,
    "optional": False,
    "chapAuthDiscovery": False,
    "chapAuthSession": False,
    "partition": 0,
    "lun": 0,
    "portals": [],
    "monitors": [],
    "options": {},
    "secretRef": "nil",
    "type": "<none>",
    "initiatorName": "<none>",
    "endpointsNamespace": "<unset>",
}


def describe_volumes(text: Text, found: Sequence[Object], step: int) -> None:
    """Describe a pod's volumes. Each level is indented by `step` spaces."""
    text.list_section("Volumes", found)
    for volume in found:
        text.inside(step).row(f"{volume['name']}:")
        describe_volume_source(text.inside(2 * step), volume)


def describe_volume_source(text: Text, volume: Object, *, persistent: bool = False) -> None:
    """Describe the source of a pod's volume, or of a PersistentVolume if `persistent` is set."""
    for name, write in _CUSTOM_DESCRIBERS.items():
        if name in volume:
            return write(text, volume[name])
    kind = next((kind for kind in _TYPES if kind in volume), None)
    if kind is None:
        return text.row("<unknown>")
    about, titles = _TYPES[kind]
    found = volume[kind] | {"secretRef": _format_secret_reference(volume[kind].get("secretRef"), persistent)}
    if persistent and kind in _PERSISTENT:
        titles = _PERSISTENT[kind]
        if kind == "scaleIO":
            secret = volume[kind].get("secretRef") or {}
            found |= {"secretName": secret.get("name", ""), "secretNamespace": secret.get("namespace", "")}
    text.field("Type", about)
    for title in titles:
        field = _FIELD_NAMES.get(title) or field_name(title)
        value = found.get(field, _MISSING.get(field, ""))
        text.row(title if title == "ISCSIInterface" else f"{title}:", value)  # kubectl omits this colon too


def _format_secret_reference(secret: Object | None, persistent: bool) -> str:
    """Format a Secret reference as a Go value, as kubectl does."""
    if secret is None:
        return "nil"
    if persistent:
        return f"&SecretReference{{Name:{secret.get('name', '')},Namespace:{secret.get('namespace', '')},}}"
    return f"&LocalObjectReference{{Name:{secret.get('name', '')},}}"


# ---- volume types with custom output ----


def _describe_empty_dir(text: Text, volume: Object) -> None:
    limit = volume.get("sizeLimit")
    text.field("Type", "EmptyDir (a temporary directory that shares a pod's lifetime)")
    text.field("Medium", volume.get("medium", ""))
    text.field("SizeLimit", limit if limit and Quantity(limit) > 0 else "<unset>")


def _describe_projected(text: Text, volume: Object) -> None:
    text.field("Type", "Projected (a volume that contains injected data from multiple sources)")
    for each in volume.get("sources") or []:
        match each:
            case {"secret": found}:
                text.field("SecretName", found.get("name", ""))
                text.field("Optional", found.get("optional", False))
            case {"downwardAPI": _}:
                text.field("DownwardAPI", True)
            case {"configMap": found}:
                text.field("ConfigMapName", found.get("name", ""))
                text.field("Optional", found.get("optional", False))
            case {"serviceAccountToken": found}:
                text.field("TokenExpirationSeconds", found.get("expirationSeconds", 0))


def _describe_downward_api(text: Text, volume: Object) -> None:
    text.field("Type", "DownwardAPI (a volume populated by information about the pod)")
    items = text.section("Items")
    for item in volume.get("items") or []:
        if item.get("fieldRef"):
            items.row(f"{item['fieldRef']['fieldPath']} -> {item['path']}")
        if item.get("resourceFieldRef"):
            items.row(f"{item['resourceFieldRef']['resource']} -> {item['path']}")


def _describe_fibre_channel(text: Text, volume: Object) -> None:
    text.field("Type", "FC (a Fibre Channel disk)")
    text.field("TargetWWNs", join_values(volume.get("targetWWNs")))
    text.field("LUN", volume.get("lun", "<none>"))
    text.field("FSType", volume.get("fsType", ""))
    text.field("ReadOnly", volume.get("readOnly", False))


def _describe_csi(text: Text, volume: Object) -> None:
    text.field("Type", "CSI (a Container Storage Interface (CSI) volume source)")
    text.field("Driver", volume["driver"])
    text.field("FSType", volume.get("fsType", ""))
    text.if_present("VolumeHandle", volume, "volumeHandle")
    text.field("ReadOnly", volume.get("readOnly", False))
    # kubectl also indents the attributes, but not the `<none>` that it prints if there are none
    attributes = [f"    {shorten(pair)}" for pair in label_lines(volume.get("volumeAttributes"))]
    text.field("VolumeAttributes", *attributes)


def _describe_ephemeral(text: Text, volume: Object) -> None:
    text.field(
        "Type", "EphemeralVolume (an inline specification for a volume that gets created and deleted with the pod)"
    )
    template = volume.get("volumeClaimTemplate")
    if template:
        write_claim_fields(text, template, template=True)


_CUSTOM_DESCRIBERS: Final[Mapping[str, Callable[[Text, Object], None]]] = {
    "emptyDir": _describe_empty_dir,
    "projected": _describe_projected,
    "downwardAPI": _describe_downward_api,
    "fc": _describe_fibre_channel,
    "csi": _describe_csi,
    "ephemeral": _describe_ephemeral,
}


# ---- claims ----

_MODES: Final = {"ReadWriteOnce": "RWO", "ReadOnlyMany": "ROX", "ReadWriteMany": "RWX", "ReadWriteOncePod": "RWOP"}


def format_access_modes(found: Sequence[str] | None) -> str:
    """Abbreviate access modes: `RWO,ROX`."""
    return ",".join(short for name, short in _MODES.items() if name in (found or ()))


def storage_class(volume: Object) -> str:
    """The class of a PersistentVolume or claim. The legacy annotation takes precedence over the field."""
    meta: Object = volume.get("metadata") or {}
    found: str | None = (meta.get("annotations") or {}).get("volume.beta.kubernetes.io/storage-class")
    return volume["spec"].get("storageClassName", "") if found is None else found


def write_claim_fields(text: Text, found: Object, *, template: bool = False) -> None:
    """Describe a PersistentVolumeClaim or a claim template. A template has neither a name nor a status."""
    meta, spec, status = found.get("metadata") or {}, found["spec"], found.get("status") or {}
    indent = "    " if template else ""  # kubectl indents a template's labels and annotations twice
    if not template:
        text.field("Name", meta["name"])
        text.field("Namespace", meta["namespace"])
    text.field("StorageClass", storage_class(found))
    if not template:
        text.field("Status", format_phase(found))
    text.field("Volume", spec.get("volumeName", ""))
    text.field("Labels", *(f"{indent}{pair}" for pair in label_lines(meta.get("labels")) or ["<none>"]))
    text.field(
        "Annotations", *(f"{indent}{line}" for line in list(annotation_lines(meta.get("annotations"))) or ["<none>"])
    )
    if not template:
        text.field("Finalizers", meta.get("finalizers") or [])
    bound = bool(spec.get("volumeName"))
    text.field("Capacity", (status.get("capacity") or {}).get("storage", "0") if bound else "")
    text.field("Access Modes", format_access_modes(status.get("accessModes")) if bound else "")
    text.optional("VolumeMode", spec.get("volumeMode"))
    write_reference(text, "DataSource", spec.get("dataSource"))


def format_phase(volume: Object) -> str:
    """The phase of a PersistentVolume or claim."""
    deleted = volume["metadata"].get("deletionTimestamp")
    if deleted:
        return f"Terminating (lasts {format_age(deleted)})"
    found: str = (volume.get("status") or {}).get("phase", "")
    return found
