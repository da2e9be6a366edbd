"""Goal: each condition of the storage controllers decides what it should. Method: a claim, a volume, a class, a node
and a pod that need no write; each case changes a few fields, and names the writes and Events of one reconcile."""

import pytest
from knarr.controllers.storage import attach_detach, local_path, persistentvolume_binder
from knarr.controllers.storage._rows import BIND_COMPLETED, PROVISIONED_BY, PROVISIONER, SELECTED_NODE
from knarr.controllers.storage.local_path import CREATED, FINALIZER, NAME
from knarr.conventions.csi_names import attachment_name, unique_volume_name

from tests.unit.controllers.variations import planned, summary, varied_views

AT, LATER = "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"
ONCE, SIZE = ["ReadWriteOnce"], {"storage": "2Gi"}
ON_NODE = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}
UNIQUE = unique_volume_name("driver", "handle")
OBJECTS = {
    "claim": {
        "kind": "PersistentVolumeClaim",
        "metadata": {
            "namespace": "n",
            "name": "c",
            "uid": "u",
            "creationTimestamp": AT,
            "annotations": {BIND_COMPLETED: "yes", PROVISIONER: NAME, SELECTED_NODE: "node"},
        },
        "spec": {"accessModes": ONCE, "resources": {"requests": SIZE}, "storageClassName": "s", "volumeName": "pvc-u"},
        "status": {"phase": "Bound", "accessModes": ONCE, "capacity": SIZE},
    },
    "volume": {
        "kind": "PersistentVolume",
        "metadata": {
            "name": "pvc-u",
            "annotations": {PROVISIONED_BY: NAME, CREATED: "true"},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "accessModes": ONCE,
            "capacity": SIZE,
            "claimRef": {"namespace": "n", "name": "c", "uid": "u"},
            "local": {"path": "/volumes/pvc-u"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [ON_NODE]}]}},
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": "s",
        },
        "status": {"phase": "Bound"},
    },
    "class": {
        "kind": "StorageClass",
        "metadata": {"name": "s"},
        "provisioner": NAME,
        "volumeBindingMode": "WaitForFirstConsumer",
    },
    "node": {
        "kind": "Node",
        "metadata": {
            "name": "node",
            "labels": {ON_NODE["key"]: "node"},
            "annotations": {"knarr.dev/volumes": "/volumes"},
        },
    },
    "pod": {
        "kind": "Pod",
        "metadata": {"namespace": "n", "name": "p", "uid": "pod"},
        "spec": {"nodeName": "node", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]},
        "status": {"phase": "Running", "startTime": AT},
    },
    "attachment": {
        "kind": "VolumeAttachment",
        "metadata": {"name": attachment_name("driver", "handle", "node")},
        "spec": {"nodeName": "node", "source": {"persistentVolumeName": "pvc-u"}},
        "status": {"attached": True},
    },
}


def steps(module, key, changes):
    views = varied_views(module.CONTROLLER, OBJECTS, changes)
    return summary(planned(module.CONTROLLER, views, key, {"items": []}))


UNBOUND = {"claim spec volumeName": None, f"claim metadata annotations {BIND_COMPLETED}": None}
PENDING = UNBOUND | {"claim status": {"phase": "Pending"}}
WAITING = PENDING | {"volume": None}
UNMARKED = {f"volume metadata annotations {CREATED}": None}
FOREIGN = {f"volume metadata annotations {PROVISIONED_BY}": "other"}
RETAINED = {"volume spec persistentVolumeReclaimPolicy": "Retain"}
RELEASED = {"volume status phase": "Released", "claim": None}
GROWN = {"claim spec resources": {"requests": {"storage": "3Gi"}}}
LISTED = {"node metadata annotations knarr.dev/created-volumes": "other,pvc-u"}
NO_FINALIZER = {"volume metadata finalizers": None}
LEAVING = {"volume metadata deletionTimestamp": AT}
OTHER_HOST = {"node metadata labels": {"kubernetes.io/hostname": "other"}}
FINISH = "$deleteFromPrimitiveList/finalizers"


@pytest.mark.parametrize(
    ("key", "changes", "expected"),
    [
        *((key, {}, "") for key in ("n/c", "n/p", "/pvc-u", "/node", "/u", "n/gone", "/pvc-gone")),
        ("n/c", WAITING, "create"),
        ("/pvc-u", WAITING, "patch create"),
        ("/pvc-u", {"volume": None}, ""),
        ("/pvc-u", WAITING | {"class": None}, ""),
        ("n/c", PENDING, ""),
        ("n/c", WAITING | {"claim metadata deletionTimestamp": AT}, ""),
        ("n/c", WAITING | {f"claim metadata annotations {PROVISIONER}": "other"}, ""),
        ("n/c", WAITING | {"class provisioner": "other"}, ""),
        ("n/c", WAITING | {f"claim metadata annotations {SELECTED_NODE}": None}, ""),
        ("n/c", WAITING | {"claim spec dataSource": {"name": "a"}}, "ProvisioningFailed"),
        ("n/c", WAITING | {"claim spec dataSourceRef": {"name": "a"}}, "ProvisioningFailed"),
        ("n/c", WAITING | {"claim spec selector": {"matchLabels": {"a": "b"}, "other": []}}, "ProvisioningFailed"),
        ("n/c", WAITING | {"claim spec selector": {}}, "create"),
        ("n/c", WAITING | {"node": None}, "annotations ProvisioningFailed"),
        *((key, GROWN, "capacity") for key in ("n/c", "/pvc-u")),
        ("n/c", GROWN | FOREIGN, ""),
        ("n/c", GROWN | {"claim status phase": "Lost"}, ""),
        ("n/c", GROWN | {"volume spec claimRef uid": "other"}, ""),
        ("/pvc-u", GROWN | {"claim spec volumeName": "other"}, ""),
        ("/pvc-u", GROWN | NO_FINALIZER, "finalizers"),
        ("/pvc-u", NO_FINALIZER | FOREIGN, ""),
        ("/pvc-u", NO_FINALIZER | {"volume status phase": "Available"}, ""),
        ("/pvc-u", RETAINED, "finalizers"),
        ("/pvc-u", RETAINED | NO_FINALIZER, ""),
        ("/pvc-u", {"volume spec local path": "/other"}, "finalizers"),
        ("/pvc-u", LEAVING, ""),
        ("/pvc-u", LEAVING | {"volume status phase": "Available"}, "finalizers"),
        ("/pvc-u", {"volume status phase": "Available"}, ""),
        *((key, UNMARKED | LISTED, "annotations") for key in ("/node", "/pvc-u")),
        ("/pvc-u", UNMARKED | LISTED | GROWN, "capacity"),
        *((key, UNMARKED | LISTED | OTHER_HOST, "") for key in ("/node", "/pvc-u")),
        ("/node", LISTED, ""),
        ("/pvc-u", UNMARKED, ""),
        ("/pvc-u", RELEASED, f"absent patch delete {FINISH}"),
        ("/pvc-u", RELEASED | {"node": None}, f"absent patch delete {FINISH}"),
        ("/pvc-u", RELEASED | NO_FINALIZER, "absent patch delete"),
        ("/pvc-u", RELEASED | LEAVING, f"absent patch {FINISH}"),
        ("/pvc-u", RELEASED | LEAVING | NO_FINALIZER, ""),
        ("/pvc-u", RELEASED | {"volume spec claimRef uid": None}, ""),
        ("/pvc-u", RELEASED | NO_FINALIZER | {"volume spec nodeAffinity": None}, "VolumeFailedDelete"),
        ("/pvc-u", {"volume status phase": "Released"}, f"absent patch delete {FINISH}"),
        ("/pvc-u", {"volume status phase": "Released", "claim spec volumeName": "other"}, "later"),
        ("/u", RELEASED | RETAINED, "annotations"),
        ("/u", RELEASED | RETAINED | FOREIGN, ""),
        ("/u", RELEASED | RETAINED | {"node": None}, ""),
        ("/u", RELEASED, ""),
        ("/u", RETAINED, ""),
    ],
)
def test_the_next_steps_of_a_local_volume(key, changes, expected):
    assert steps(local_path, key, changes) == expected


FREE = {"volume spec claimRef": None, "volume status phase": "Available"}
IMMEDIATE = {"class volumeBindingMode": "Immediate"}
NAMED = PENDING | {"claim spec volumeName": "pvc-u"}
BIG = {"volume spec capacity": {"storage": "9Gi"}}
TAKE, COMPLETE = "patch claimRef,annotations phase", "annotations,volumeName accessModes,phase,capacity"
RESET = "phase,accessModes,capacity,currentVolumeAttributesClassName"
CSI = {"volume spec csi": {"driver": "driver", "volumeHandle": "handle"}}
ELSEWHERE = {"claim spec volumeName": "other"}


@pytest.mark.parametrize(
    ("key", "changes", "expected"),
    [
        *((key, {}, "") for key in ("n/c", "/pvc-u", "n/gone", "/gone")),
        *((key, PENDING | FREE | IMMEDIATE, f"{TAKE} {COMPLETE}") for key in ("n/c", "/pvc-u")),
        *((key, NAMED | FREE, f"{TAKE} {COMPLETE}") for key in ("n/c", "/pvc-u")),
        *((key, PENDING, COMPLETE) for key in ("n/c", "/pvc-u")),
        ("n/c", PENDING | LEAVING, COMPLETE),
        ("n/c", PENDING | LEAVING | {"volume status phase": "Pending"}, "ExternalProvisioning"),
        ("n/c", PENDING | GROWN, "ExternalProvisioning"),
        ("n/c", PENDING | {"volume spec claimRef uid": None}, f"patch claimRef {COMPLETE}"),
        ("n/c", PENDING | {"volume spec volumeMode": "Block"}, "ExternalProvisioning VolumeMismatch VolumeMismatch"),
        ("n/c", PENDING | FREE, "ExternalProvisioning"),
        ("n/c", PENDING | FREE | {"class provisioner": "kubernetes.io/no-provisioner"}, f"{TAKE} {COMPLETE}"),
        ("n/c", PENDING | FREE | {"class provisioner": "kubernetes.io/no-provisioner", "node": None}, "annotations"),
        ("n/c", PENDING | FREE | OTHER_HOST | {"class provisioner": "kubernetes.io/no-provisioner"}, "annotations"),
        ("n/c", WAITING | IMMEDIATE | {"class provisioner": "kubernetes.io/no-provisioner"}, "ProvisioningFailed"),
        ("n/c", WAITING | IMMEDIATE | {f"claim metadata annotations {SELECTED_NODE}": None}, "ExternalProvisioning"),
        ("n/c", PENDING | FREE | IMMEDIATE | {"claim metadata deletionTimestamp": AT}, ""),
        ("n/c", NAMED | FREE | {"claim metadata deletionTimestamp": AT}, ""),
        ("/pvc-u", PENDING | FREE | IMMEDIATE | GROWN, ""),
        ("/pvc-u", PENDING | FREE | IMMEDIATE | ELSEWHERE, ""),
        ("/pvc-u", PENDING | FREE | IMMEDIATE | {f"claim metadata annotations {BIND_COMPLETED}": "yes"}, ""),
        ("/pvc-u", PENDING | FREE | IMMEDIATE | {"volume status phase": "Released"}, "phase"),
        ("n/c", NAMED | FREE | LEAVING, "VolumeMismatch"),
        ("n/c", NAMED | FREE | {"volume spec storageClassName": "other"}, "VolumeMismatch"),
        ("n/c", NAMED | {"volume spec storageClassName": "other"}, COMPLETE),
        ("n/c", NAMED | {"volume spec claimRef name": "other"}, "FailedBinding"),
        *(
            ("n/c", NAMED | {"volume": None, f"claim status {field}": value}, RESET)
            for field, value in (
                ("phase", "Bound"),
                ("capacity", SIZE),
                ("accessModes", ONCE),
                ("currentVolumeAttributesClassName", "a"),
            )
        ),
        ("n/c", FREE | {"volume spec storageClassName": "other"}, TAKE),
        ("n/c", FREE | {"claim status phase": "Lost"}, f"{TAKE} phase,capacity"),
        ("n/c", FREE | {"claim status phase": "Lost", "volume spec storageClassName": "other"}, "VolumeMismatch"),
        ("n/c", {"claim status phase": "Lost", "volume spec storageClassName": "other"}, "phase,capacity"),
        ("n/c", {"claim status phase": "Lost", "volume": None}, ""),
        ("n/c", {"volume spec claimRef name": "renamed"}, "patch claimRef"),
        ("n/c", {"volume spec claimRef uid": None}, "patch claimRef"),
        ("n/c", {"volume spec volumeAttributesClassName": "a"}, ""),
        ("n/c", GROWN, "ExternalExpanding"),
        ("n/c", BIG, ""),
        ("n/c", GROWN | BIG, "capacity"),
        ("n/c", GROWN | BIG | CSI, ""),
        ("/pvc-u", {"claim": None}, "absent phase"),
        ("/pvc-u", RELEASED, ""),
        ("/pvc-u", RELEASED | {f"volume metadata annotations {PROVISIONED_BY}": "kubernetes.io/a"}, "phase"),
        ("/pvc-u", RELEASED | RETAINED | {f"volume metadata annotations {PROVISIONED_BY}": "kubernetes.io/a"}, ""),
        ("/pvc-u", RELEASED | {"volume metadata annotations": {}}, "phase"),
        ("/pvc-u", RELEASED | {"volume metadata annotations": {}, "volume status phase": "Failed"}, ""),
        ("/pvc-u", RELEASED | {"volume metadata annotations": {"pv.kubernetes.io/migrated-to": "a"}}, ""),
        ("/pvc-u", RELEASED | CSI | {"volume metadata annotations": {}}, ""),
        ("/pvc-u", RELEASED | RETAINED | {"volume metadata annotations": {}}, ""),
        ("/pvc-u", ELSEWHERE, "claimRef"),
        ("/pvc-u", ELSEWHERE | {"volume status phase": "Pending"}, "phase"),
        ("/pvc-u", ELSEWHERE | RETAINED | {"volume status phase": "Pending"}, "claimRef"),
        ("/pvc-u", ELSEWHERE | {"volume status phase": "Pending", "volume metadata annotations": {}}, "claimRef"),
    ],
)
def test_the_next_steps_of_a_binding(key, changes, expected):
    assert steps(persistentvolume_binder, key, changes) == expected


ATTACHED = CSI | {"node status volumesAttached": [{"name": UNIQUE, "devicePath": ""}]}
DETACHED = CSI | {"attachment": None}
IN_USE = ATTACHED | {"pod": None, "node status volumesInUse": [UNIQUE]}
EPHEMERAL = DETACHED | {"pod spec volumes": [{"name": "v", "ephemeral": {}}], "claim metadata name": "p-v"}
ERROR = {"attachment status attachError message": "no"}


def owners(*pairs):
    return {"claim metadata ownerReferences": [{"uid": uid, "controller": flag} for uid, flag in pairs]}


@pytest.mark.parametrize(
    ("key", "changes", "expected"),
    [
        *((key, ATTACHED, "") for key in ("/node", "n/c", "n/gone", "/gone")),
        *((key, DETACHED, "create") for key in ("/node", "n/c")),
        *((key, {}, "") for key in ("/node", "n/c")),
        ("n/c", DETACHED | {"pod spec nodeName": None}, ""),
        ("n/c", DETACHED | {"node": None}, ""),
        ("/node", DETACHED | {"pod status phase": "Failed"}, ""),
        ("/node", DETACHED | {"claim status phase": "Pending"}, ""),
        ("/node", DETACHED | {"volume": None}, "later"),
        ("n/c", DETACHED | {"volume spec claimRef uid": "other"}, "later"),
        ("/node", EPHEMERAL | owners(("other", False), ("pod", True)), "create"),
        ("/node", EPHEMERAL | owners(("pod", False), ("other", True)), ""),
        ("/node", EPHEMERAL | {"claim metadata name": "other"}, ""),
        ("/node", CSI, "volumesAttached SuccessfulAttachVolume"),
        ("/node", CSI | {"attachment status": {}}, ""),
        ("/node", CSI | {"attachment status": {}} | ERROR, "FailedAttachVolume"),
        ("/node", ATTACHED | ERROR, ""),
        ("/node", ATTACHED | {"attachment metadata deletionTimestamp": AT}, "volumesAttached"),
        ("/node", ATTACHED | {"pod": None}, "volumesAttached delete"),
        ("/node", CSI | {"pod": None}, "volumesAttached delete"),
        ("/node", CSI | {"pod": None, "attachment metadata name": "foreign"}, ""),
        ("/node", {"pod": None, "volume": None}, ""),
        ("/node", IN_USE, "later"),
        ("/node", IN_USE | {"node status conditions": [{"type": "Ready", "status": "True"}]}, ""),
        (
            "/node",
            IN_USE | {"node spec taints": [{"key": "a"}, {"key": "node.kubernetes.io/out-of-service"}]},
            "volumesAttached delete",
        ),
        ("/node", CSI | {"node": None}, "later"),
    ],
)
def test_the_next_steps_of_an_attachment(key, changes, expected):
    assert steps(attach_detach, key, changes) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, True),
        (DETACHED, True),
        ({"attachment": None}, False),
        ({"attachment": None, "node": None}, False),
        ({"attachment": None, "node status volumesAttached": [{"name": UNIQUE}]}, True),
    ],
)
def test_a_node_is_woken_only_if_it_may_have_volumes(changes, expected):
    assert (
        attach_detach._may_have_volumes(varied_views(attach_detach.CONTROLLER, OBJECTS, changes), "/node") is expected
    )


@pytest.mark.parametrize(("policy", "finalizers"), [("Delete", [FINALIZER]), ("Retain", None)])
def test_only_a_volume_whose_folder_will_be_removed_begins_with_the_finalizer(policy, finalizers):
    views = varied_views(local_path.CONTROLLER, OBJECTS, WAITING | {"class reclaimPolicy": policy})
    [write] = planned(local_path.CONTROLLER, views, "n/c").writes
    assert write.body["metadata"].get("finalizers") == finalizers


@pytest.mark.parametrize(("node", "expected"), [("node", "create"), ("other", "FailedAttachVolume later")])
def test_an_attachment_that_only_the_server_knows_blocks_other_nodes(node, expected):
    views = varied_views(attach_detach.CONTROLLER, OBJECTS, DETACHED)
    assert (
        summary(planned(attach_detach.CONTROLLER, views, "/node", {"items": [{"spec": {"nodeName": node}}]}))
        == expected
    )
