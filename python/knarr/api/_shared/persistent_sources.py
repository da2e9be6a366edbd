"""The volume sources of a PersistentVolume, also used by a VolumeAttachment's inline volume."""

from knarr.api._shared.shorthands import fail_at, field_defaults, if_present
from knarr.api._shared.volume import AZURE_DISK, GCE_DISK, HOST_PATH, SOURCES, iscsi, secret_ref
from knarr.declare import TypeRules
from knarr.declare.json import Nodes
from knarr.declare.rules import all_of, at, fail, is_set, is_unset, is_value, name, native, required, text, union, when

#: The volume sources, in the order in which Kubernetes validates them.
_ORDER = (
    "hostPath", "gcePersistentDisk", "awsElasticBlockStore", "glusterfs", "flocker", "nfs", "rbd", "quobyte", "cephfs",
    "iscsi", "cinder", "fc", "flexVolume", "azureFile", "vsphereVolume", "photonPersistentDisk", "portworxVolume",
    "azureDisk", "scaleIO", "local", "storageos", "csi",
)  # fmt: skip

#: The CSI secret references to validate. As in Kubernetes, `nodeStageSecretRef` is not checked.
_CSI_SECRETS = (
    "controllerPublishSecretRef",
    "controllerExpandSecretRef",
    "nodePublishSecretRef",
    "nodeExpandSecretRef",
)
_SECRET = when(is_set(pointer=True), at("name", name()), at("namespace", name("dns1123Label")))
_NO_NAMESPACE = fail("invalid", "if the endpointnamespace is set, it must be a valid namespace name")

#: Sources whose rules differ from those in a pod.
_OVERRIDES: dict[str, Nodes] = {
    "glusterfs": (
        *SOURCES["glusterfs"],
        at("endpointsNamespace", when(is_value(".", ""), _NO_NAMESPACE), text("dns1123Label")),
    ),
    "iscsi": (*iscsi(persistent=True), secret_ref("name")),
    "cinder": (*SOURCES["cinder"], secret_ref("namespace")),
    "azureFile": (*SOURCES["azureFile"], if_present("secretNamespace", required())),
    "local": (at("path", required(), text("noBacksteps")),),
    "storageos": (*SOURCES["storageos"], secret_ref("namespace")),
    "csi": (
        at("driver", native("driverName")),
        at("volumeHandle", required()),
        *(at(field, _SECRET) for field in _CSI_SECRETS),
    ),
}

MEMBERS = {field: (SOURCES | _OVERRIDES)[field] for field in _ORDER}

#: Requires exactly one source in a PersistentVolumeSpec.
ONE_SOURCE = (
    union(MEMBERS, many="may not specify more than 1 volume type", none="must specify a volume type"),
    GCE_DISK,
    when(is_set("iscsi.initiatorName", pointer=True), native("iscsiLength", persistent=True)),
    when(
        all_of(is_set("local", pointer=True), is_unset("nodeAffinity", pointer=True)),
        fail_at("nodeAffinity", "required", "Local volume requires node affinity"),
    ),
)

SOURCE_DEFAULTS: tuple[TypeRules, ...] = (
    HOST_PATH,
    AZURE_DISK,
    field_defaults("RBDPersistentVolumeSource", pool="rbd", user="admin", keyring="/etc/ceph/keyring"),
    field_defaults("ISCSIPersistentVolumeSource", iscsiInterface="default"),
    field_defaults("ScaleIOPersistentVolumeSource", storageMode="ThinProvisioned", fsType="xfs"),
)
