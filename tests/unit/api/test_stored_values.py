"""Goal: a rule that is stricter than in an earlier release rejects only new and changed values, so that stored objects
can still be updated and deleted. Method: an object is stored while its kind has no rules, then the kind gets them."""

import json
from collections.abc import Iterator
from dataclasses import replace
from importlib.resources import files
from typing import Any

import pytest
from knarr import _core
from knarr.api import all_kinds

Object = dict[str, Any]

ANNOTATIONS = {
    "controller.kubernetes.io/pod-deletion-cost": "bogus",
    "container.apparmor.security.beta.kubernetes.io/absent": "bogus",
    "seccomp.security.alpha.kubernetes.io/pod": "bogus",
    "kubernetes.io/config.mirror": "without a node",
}
CONTAINERS = [{"name": "c", "image": "i"}]
SPEC = {
    "containers": CONTAINERS,
    "hostnameOverride": "a b",
    "serviceAccountName": "a",
    "serviceAccount": "b",
    "os": {"name": "linux"},
    "hostNetwork": True,
    "resourceClaims": [{"name": "no-source"}],
    "securityContext": {
        "seLinuxChangePolicy": "MountOption",
        "seccompProfile": {"type": "RuntimeDefault"},
        "sysctls": [{"name": "net.core.somaxconn", "value": "1"}],
        "windowsOptions": {"runAsUserName": ""},
    },
    "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "matchLabelKeys": ["app"]}
    ],
    "volumes": [{"name": "v", "iscsi": {"targetPortal": "p", "iqn": "bogus", "lun": 256}}],
}
POD = {"metadata": {"annotations": ANNOTATIONS}, "spec": SPEC}
POD_STATUS = {
    "qosClass": "BestEffort",
    "resourceClaimStatuses": [{"name": "absent"}] * 2,
    "conditions": [{"type": "not a name", "status": "True"}],
}
CSI = {"driver": "d", "volumeHandle": "h", "nodePublishSecretRef": {"name": "no-namespace"}}
VOLUME = {"accessModes": ["ReadWriteOnce"], "csi": CSI}
LABELS = {"app": "a"}


def template(**spec: Any) -> Object:
    return {"metadata": POD["metadata"] | {"labels": LABELS}, "spec": POD["spec"] | spec}


WORKLOAD = {"spec": {"selector": {"matchLabels": LABELS}, "template": template()}}
JOB = {"spec": {"manualSelector": True, **WORKLOAD["spec"], "template": template(restartPolicy="Never")}}
STORED = [
    ("Pod", POD | {"status": POD_STATUS}),
    ("PodTemplate", {"template": template()}),
    ("ReplicationController", {"spec": {"template": template()}}),
    *((kind, WORKLOAD) for kind in ("DaemonSet", "Deployment", "ReplicaSet", "StatefulSet")),
    ("Job", JOB),
    ("CronJob", {"spec": {"schedule": "@daily", "jobTemplate": {"spec": {"template": JOB["spec"]["template"]}}}}),
    ("Service", {"spec": {"ports": [{"port": 80, "appProtocol": ""}], "internalTrafficPolicy": ""}}),
    ("PersistentVolume", {"spec": VOLUME | {"capacity": {"storage": "1"}}}),
    ("VolumeAttachment", {"spec": {"attacher": "d", "nodeName": "n", "source": {"inlineVolumeSpec": VOLUME}}}),
    ("CSIDriver", {"spec": {"fsGroupPolicy": ""}}),
    ("Node", {"spec": {"podCIDR": "x }"}}),
    ("Node", {"spec": {"podCIDRs": ["x }"]}}),
    ("Node", {"spec": {"podCIDR": "10.0.0.0/24", "podCIDRs": ["10.0.0.0/24", "10.0.1.0/24"]}}),
    (
        "CertificateSigningRequest",
        {
            "spec": {"signerName": "not a name", "usages": ["client auth"], "request": "eA=="},
            "status": {
                "certificate": "eA==",
                "conditions": [
                    {"type": kind, "status": status}
                    | dict.fromkeys(("lastUpdateTime", "lastTransitionTime"), "2020-01-01T00:00:00Z")
                    for kind, status in (("Approved", "False"), ("Approved", "True"), ("Other", "bogus"))
                ],
            },
        },
    ),
]


@pytest.fixture(scope="module")
def machinery(tmp_path_factory: pytest.TempPathFactory) -> Iterator[_core.Machinery]:
    store = _core.Store.open(str(tmp_path_factory.mktemp("store")), fsync=False)
    store.raise_level()
    yield _core.Machinery(store, files("knarr.api").joinpath("_tables", "types.json.zz").read_bytes())
    store.close()


@pytest.mark.parametrize(("name", "stored"), STORED, ids=[name for name, _ in STORED])
def test_a_stored_object_can_be_updated_and_deleted(machinery: _core.Machinery, name: str, stored: Object) -> None:
    (kind,) = (each for each in all_kinds() if each.kind == name)

    def send(verb: str, body: Object | None = None, subresource: str = "", code: int = 200) -> Object:
        response = machinery.handle(
            "ann",
            verb,
            kind.group,
            kind.version,
            kind.plural,
            namespace="default" if kind.namespaced else "",
            name="" if verb == "create" else "old",
            subresource=subresource,
            body=None if body is None else json.dumps(body).encode(),
            content_type="application/merge-patch+json" if verb == "patch" else "application/json",
        )
        assert response[0] == code, (verb, subresource, response)
        return dict(json.loads(response[2]))

    lenient = replace(kind, create=(), prepare_create=(), has_status=False, hooks={})
    machinery.add_kinds([(lenient.encode(), {})])
    metadata = stored.get("metadata", {}) | {"name": "old", "finalizers": ["example.com/hold"]}
    created = send("create", stored | {"metadata": metadata}, code=201)
    machinery.add_kinds([(kind.encode(), dict(kind.hooks or {}))])

    send("create", stored | {"metadata": metadata | {"name": "new"}}, code=422)
    subresources = [each.name for each in kind.subresources if each.name in ("status", "approval")]
    for subresource in ("", *subresources):
        send("patch", {"metadata": {"annotations": {"touched": subresource}}}, subresource)
    updated = send("update", send("get"))
    assert [updated.get(field) for field in ("spec", "template")] == [created.get(f) for f in ("spec", "template")]
    send("delete")
    send("patch", {"metadata": {"finalizers": None}})
    send("get", code=404)


def test_a_stored_error_excuses_no_other(machinery: _core.Machinery) -> None:
    (kind,) = (each for each in all_kinds() if each.kind == "PodTemplate")
    machinery.add_kinds([(kind.encode(), {})])
    good = {"name": "good", "emptyDir": {}}
    bad, worse = ({"name": name, "cinder": {"volumeID": "v", "secretRef": {}}} for name in ("bad", "worse"))

    def errors(*volumes: Object) -> list[str]:
        new, old = (
            machinery.default("", "v1", "podtemplates", {"metadata": metadata, "template": {"spec": spec}})
            for metadata in [{"name": "a", "namespace": "a", "resourceVersion": "1"}]
            for spec in ({"containers": CONTAINERS, "volumes": list(each)} for each in (volumes, [bad]))
        )
        return [error["field"] for error in machinery.validate_update("", "v1", "podtemplates", new, old)]

    assert errors(bad, good) == errors(good, bad) == []
    assert errors(bad, worse) == ["template.spec.volumes[1].cinder.secretRef.name"]
    assert errors(good, bad, worse) == ["template.spec.volumes[2].cinder.secretRef.name"]
    assert errors(bad | {"name": "Bad"}) == ["template.spec.volumes[0].name"]


def test_a_disabled_field_stays_only_in_stored_objects_and_their_copies(machinery: _core.Machinery) -> None:
    (kind,) = (each for each in all_kinds() if each.kind == "ReplicaSet")
    machinery.add_kinds([(kind.encode(), {})])
    pod = {"containers": [CONTAINERS[0] | {"lifecycle": {"stopSignal": "SIGINT"}}], "os": {"name": "linux"}}
    spec = {"selector": {"matchLabels": LABELS}, "template": {"metadata": {"labels": LABELS}, "spec": pod}}
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": "u", "controller": True}

    def keeps_field(verb: str, name: str, *owners: Object) -> bool:
        body = json.dumps({"metadata": {"name": name, "ownerReferences": owners}, "spec": spec}).encode()
        target = {"namespace": "default", "name": "" if verb == "create" else name}
        stored = json.loads(machinery.handle("ann", verb, "apps", "v1", "replicasets", **target, body=body)[2])
        assert stored["metadata"].get("generation") == 1, stored
        return "lifecycle" in stored["spec"]["template"]["spec"]["containers"][0]

    assert not keeps_field("create", "own") and not keeps_field("update", "own")
    assert keeps_field("create", "copy", owner) and keeps_field("update", "copy")
