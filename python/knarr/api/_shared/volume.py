"""Volumes, with exactly one source each. Sources that knarr's nodes cannot mount are validated too."""

from knarr.api._shared.claim import CLAIM_SPEC
from knarr.api._shared.projection import POD_CERTIFICATE_PROJECTION, TRUST_BUNDLE_PROJECTION
from knarr.api._shared.shorthands import fail_at, field_defaults, if_present
from knarr.declare import TypeRules, native_default, set_to
from knarr.declare.json import Node, Nodes
from knarr.declare.rules import (
    any_of,
    apply,
    at,
    between,
    contains,
    count_of,
    fail,
    first,
    forbidden,
    is_set,
    is_unset,
    is_value,
    meta_template,
    name,
    native,
    not_,
    one_of,
    one_of_pointer,
    required,
    starts,
    text,
    union,
    when,
)

_MODE = "must be a number between 0 and 0777 (octal), both inclusive"


def _file_mode_rule(field: str) -> Node:
    return at(field, between(0, 0o777, detail=_MODE))


#: Defaults that pod volumes and PersistentVolumes share.
HOST_PATH = field_defaults("HostPathVolumeSource", type="")
AZURE_DISK = field_defaults(
    "AzureDiskVolumeSource", cachingMode="ReadWrite", fsType="ext4", readOnly=False, kind="Shared"
)

KEY_TO_PATH = TypeRules(
    "KeyToPath",
    rules=(
        at("key", required()),
        at("path", required(), text("nonReservedPath")),
        _file_mode_rule("mode"),
    ),
)

_FILE = (
    at("path", required(), text("nonReservedPath")),
    when(
        is_set("fieldRef", pointer=True),
        at("fieldRef", native("fieldRef", volume=True)),
        when(
            is_set("resourceFieldRef", pointer=True),
            fail("invalid", "fieldRef and resourceFieldRef can not be specified simultaneously", value="resource"),
        ),
        otherwise=[
            when(
                is_set("resourceFieldRef", pointer=True),
                at("resourceFieldRef", native("resourceFieldRef", volume=True)),
                otherwise=[fail("required", "one of fieldRef and resourceFieldRef is required")],
            )
        ],
    ),
    _file_mode_rule("mode"),
)

DOWNWARD_FILE = TypeRules("DownwardAPIVolumeFile", rules=_FILE)

TOKEN_PROJECTION = TypeRules(
    "ServiceAccountTokenProjection",
    type="io.k8s.api.core.v1.ServiceAccountTokenProjection",
    defaults=(set_to("expirationSeconds", 3600),),
    rules=(
        at(
            "expirationSeconds",
            between(600, detail="may not specify a duration less than 10 minutes"),
            between(None, 2**32, detail="may not specify a duration larger than 2^32 seconds"),
        ),
    ),
)

_SOURCES = ("secret", "configMap", "downwardAPI", "serviceAccountToken", "clusterTrustBundle", "podCertificate")

PROJECTION = TypeRules(
    "VolumeProjection",
    rules=(
        if_present("secret", at("name", required()), at("items[*]", apply("KeyToPath"))),
        if_present("configMap", at("name", required()), at("items[*]", apply("KeyToPath"))),
        # As in Kubernetes, these errors have the field path of the projection, not that of the item.
        if_present("downwardAPI", native("downwardFiles")),
        if_present("serviceAccountToken", apply("ServiceAccountTokenProjection")),
        if_present("clusterTrustBundle", apply("ClusterTrustBundleProjection")),
        if_present("podCertificate", apply("PodCertificateProjection")),
        when(count_of(_SOURCES, 2), fail("forbidden", "may not specify more than 1 volume type per source")),
    ),
    uses=(KEY_TO_PATH, DOWNWARD_FILE, TOKEN_PROJECTION, TRUST_BUNDLE_PROJECTION, POD_CERTIFICATE_PROJECTION),
)


def secret_ref(*fields: str) -> Node:
    """Require these fields in a volume source's `secretRef`, if it is set."""
    return if_present("secretRef", *(at(field, required()) for field in fields))


def iscsi(*, persistent: bool) -> Nodes:
    """The rules of an iSCSI source, in a pod or in a PersistentVolume."""
    return (
        at("targetPortal", required()),
        at("iqn", first(required(), native("iscsiName", persistent=persistent))),
        at("lun", between(0, 255)),
        when(
            any_of(is_value("chapAuthDiscovery", True), is_value("chapAuthSession", True)),
            at("secretRef", required(pointer=True)),
        ),
        at("initiatorName", native("iscsiName", persistent=persistent), report="initiatorname"),
    )


_PARTITION = at("partition", between(0, 255, detail="must be between 1 and 255, inclusive"))

#: This source is checked separately from the other sources, because Kubernetes' errors call it `persistentDisk`.
GCE_DISK = at(
    "gcePersistentDisk", when(is_set(pointer=True), at("pdName", required()), _PARTITION), report="persistentDisk"
)

#: The metadata that a claim template cannot have. Kubernetes' errors spell `uid` as Go does.
_NOT_IN_CLAIM_TEMPLATES = (
    at("uid", forbidden("cannot be set"), report="uID"),
    *(
        at(field, forbidden("cannot be set"))
        for field in (
            "name", "generateName", "namespace", "selfLink", "resourceVersion", "generation", "creationTimestamp",
            "deletionTimestamp", "deletionGracePeriodSeconds", "ownerReferences", "finalizers", "managedFields",
        )
    ),
)  # fmt: skip
_MANAGED_DISK = "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}"
_BLOB_DISK = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd"

#: The sources of a volume, each with its rules.
SOURCES: dict[str, Nodes] = {
    "emptyDir": (
        at("sizeLimit", when(starts(".", "-"), fail("forbidden", "SizeLimit field must be a valid resource quantity"))),
    ),
    "hostPath": (
        first(
            at("path", required()),
            at("path", text("noBacksteps")),
        ),
        at(
            "type",
            when(
                is_set(),
                one_of(
                    "", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"
                ),
            ),
        ),
    ),
    "gitRepo": (at("repository", required()), at("directory", text("localDescendingPath"))),
    "gcePersistentDisk": (),
    "awsElasticBlockStore": (at("volumeID", required()), _PARTITION),
    "secret": (at("secretName", required()), _file_mode_rule("defaultMode"), at("items[*]", apply("KeyToPath"))),
    "nfs": (at("server", required()), at("path", required(), text("absolutePath", empty=True))),
    "iscsi": iscsi(persistent=False),
    "glusterfs": (at("endpoints", required()), at("path", required())),
    "flocker": (
        when(
            count_of(("datasetName", "datasetUUID"), 0, 0),
            fail("required", "one of datasetName and datasetUUID is required"),
        ),
        when(
            count_of(("datasetName", "datasetUUID"), 2),
            fail("invalid", "datasetName and datasetUUID can not be specified simultaneously", value="resource"),
        ),
        at("datasetName", when(contains(".", "/"), fail("invalid", "must not contain '/'"))),
    ),
    "persistentVolumeClaim": (at("claimName", required()),),
    "rbd": (at("monitors", required()), at("image", required())),
    "cinder": (at("volumeID", required()), secret_ref("name")),
    "cephfs": (at("monitors", required()),),
    "quobyte": (
        first(
            at("registry", required("must be a host:port pair or multiple pairs separated by commas")),
            native("quobyteRegistry"),
        ),
        at("volume", required()),
    ),
    "downwardAPI": (_file_mode_rule("defaultMode"), native("downwardFiles")),
    "fc": (
        when(
            count_of(("targetWWNs", "wwids"), 0, 0),
            fail_at("targetWWNs", "required", "must specify either targetWWNs or wwids, but not both"),
        ),
        when(
            count_of(("targetWWNs", "wwids"), 2),
            fail_at("targetWWNs", "invalid", "targetWWNs and wwids can not be specified simultaneously"),
        ),
        when(
            is_set("targetWWNs"),
            at("lun", required("lun is required if targetWWNs is specified", pointer=True), between(0, 255)),
        ),
    ),
    "flexVolume": (at("driver", required()), at("options{key}", native("flexOption"))),
    "configMap": (at("name", required()), _file_mode_rule("defaultMode"), at("items[*]", apply("KeyToPath"))),
    "azureFile": (at("secretName", required()), at("shareName", required())),
    "vsphereVolume": (at("volumePath", required()),),
    "photonPersistentDisk": (at("pdID", required()),),
    "portworxVolume": (at("volumeID", required()),),
    "azureDisk": (
        at("diskName", required()),
        at("diskURI", required()),
        at("cachingMode", one_of_pointer("None", "ReadOnly", "ReadWrite")),
        at("kind", one_of_pointer("Dedicated", "Managed", "Shared")),
        when(
            is_value("kind", "Managed"),
            at("diskURI", when(not_(starts(".", "/subscriptions/")), one_of(_MANAGED_DISK))),
            otherwise=[at("diskURI", when(not_(starts(".", "https://")), one_of(_BLOB_DISK)))],
        ),
    ),
    "storageos": (
        at("volumeName", name("dns1123Label")),
        at("volumeNamespace", text("dns1123Label")),
        secret_ref("name"),
    ),
    "projected": (
        _file_mode_rule("defaultMode"),
        at("sources[*]", apply("VolumeProjection")),
        native("projectedPaths"),
    ),
    "scaleIO": (at("gateway", required()), at("system", required()), at("volumeName", required())),
    "csi": (
        at("driver", native("driverName")),
        when(is_set("nodePublishSecretRef", pointer=True), at("nodePublishSecretRef.name", required())),
        native("csiSecretName"),
    ),
    "ephemeral": (
        at(
            "volumeClaimTemplate",
            required(pointer=True),
            at("metadata", meta_template(), *_NOT_IN_CLAIM_TEMPLATES),
            when(is_set(pointer=True), at("spec", apply("PersistentVolumeClaimSpec"))),
        ),
    ),
    "image": (at("reference", required()), at("pullPolicy", one_of("Always", "IfNotPresent", "Never", required=True))),
}

VOLUME = TypeRules(
    "Volume",
    type="io.k8s.api.core.v1.Volume",
    defaults=(set_to("emptyDir", {}, when=count_of(list(SOURCES), 0, 0)),),
    rules=(
        union(SOURCES, many="may not specify more than 1 volume type", none="must specify a volume type"),
        GCE_DISK,
        when(is_set("iscsi.initiatorName", pointer=True), native("iscsiLength", persistent=False)),
        at("name", name("dns1123Label")),
    ),
    uses=(
        KEY_TO_PATH,
        DOWNWARD_FILE,
        PROJECTION,
        CLAIM_SPEC,
        field_defaults("SecretVolumeSource", defaultMode=0o644),
        field_defaults("ConfigMapVolumeSource", defaultMode=0o644),
        field_defaults("DownwardAPIVolumeSource", defaultMode=0o644),
        field_defaults("ProjectedVolumeSource", defaultMode=0o644),
        HOST_PATH,
        field_defaults("RBDVolumeSource", pool="rbd", user="admin", keyring="/etc/ceph/keyring"),
        field_defaults("ISCSIVolumeSource", iscsiInterface="default"),
        field_defaults("ScaleIOVolumeSource", storageMode="ThinProvisioned", fsType="xfs"),
        AZURE_DISK,
        TypeRules(
            "ImageVolume.default",
            type="io.k8s.api.core.v1.ImageVolumeSource",
            defaults=(
                set_to("pullPolicy", "IfNotPresent", when=is_unset("reference")),
                native_default("imagePullPolicy"),
            ),
        ),
    ),
)
