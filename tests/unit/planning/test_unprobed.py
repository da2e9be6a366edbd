"""Goal: a probe vouches only for the fields of an ordinary release. Method: pairs of hand-written templates."""

import pytest
from knarr.planning.unknowns.pod_specs import path_uses
from knarr.planning.unknowns.unprobed import unprobed_changes

KEYS = {"site": ["index.html"], "site-2": ["index.html", "more.html"]}
SITE = {"configMap": {"name": "site"}}
SCRATCH = {"emptyDir": {}}


def pod(source=SITE, mount=None, container=None, labels=None, **spec):
    main = {"name": "web", "volumeMounts": [{"name": "v", "mountPath": "/site", **(mount or {})}], **(container or {})}
    volumes = [{"name": "v", **source}, {"name": "scratch", **SCRATCH}]
    return {"metadata": {"labels": labels or {}}, "spec": {"containers": [main], "volumes": volumes, **spec}}


def with_scratch_at(path):
    mounts = [{"name": "v", "mountPath": "/site"}, {"name": "scratch", "mountPath": path}]
    return pod(container={"volumeMounts": mounts})


def limited(**limits):
    return pod(container={"resources": {"limits": limits}})


def in_directory(source, **labels):
    claim = {"persistentVolumeClaim": {"claimName": "data"}}
    return pod(claim, {"subPathExpr": "$(DIR)"}, {"env": [{"name": "DIR", "valueFrom": source}]}, labels)


def doubts(old, new):
    def keys_of(kind, name):
        return KEYS.get(name, ())

    return [f"{field}: {doubt}" for field, doubt in unprobed_changes(old, new, (keys_of, keys_of))]


LOST = "no longer has the file /site/index.html"
LABEL = {"fieldRef": {"fieldPath": "metadata.labels['part']"}}
KEY = {"configMapKeyRef": {"name": "site", "key": "part"}}
DOUBTFUL = {
    "mistyped path": (pod(), pod(mount={"mountPath": "/sit"}), LOST),
    "mistyped optional name": (pod(), pod({"configMap": {"name": "sit", "optional": True}}), LOST),
    "renamed file": (pod(), pod({"configMap": {"name": "site", "items": [{"key": "index.html", "path": "a"}]}}), LOST),
    "emptyDir in its place": (pod(), pod(SCRATCH), LOST),
    "covered file": (pod(), with_scratch_at("/site/index.html"), LOST),
    "mode": (pod(), pod({"configMap": {"name": "site", "defaultMode": 0o400}}), "with another mode"),
    "removed scratch space": (with_scratch_at("/tmp"), pod(), "the mount at /tmp"),
    "another export": (pod({"nfs": {"path": "/a"}}), pod({"nfs": {"path": "/b"}}), "the mount at /site"),
    "storage limit": (pod(), limited(**{"ephemeral-storage": "1Gi"}), "ephemeral-storage limit"),
    "size limit": (pod(SCRATCH), pod({"emptyDir": {"sizeLimit": "1Mi"}}), "sizeLimit"),
    "device": (limited(**{"example.com/gpu": "1"}), pod(), "example.com/gpu"),
    "read-only root": (pod(), pod(container={"securityContext": {"readOnlyRootFilesystem": True}}), "securityContext"),
    "variable's source": (in_directory(LABEL), in_directory(KEY), "another directory at /site"),
    "variable's label": (in_directory(LABEL, part="a"), in_directory(LABEL, part="b"), "another directory at /site"),
    **{
        field: (pod(), pod(**{field: "other"}), field)
        for field in ("securityContext", "dnsPolicy", "dnsConfig", "hostAliases", "serviceAccountName", "futureField")
    },
}
ORDINARY = {
    "program": (pod(), pod(container={"image": "web:2", "args": ["-v"], "env": [{"name": "A", "value": "b"}]})),
    "memory": (pod(), limited(cpu="1", memory="1Gi")),
    "scheduling": (pod(), pod(nodeSelector={"a": "b"}, serviceAccountName="default")),
    "renamed ConfigMap": (pod(), pod({"configMap": {"name": "site-2"}})),
    "projected": (pod(), pod({"projected": {"sources": [SITE]}})),
    "trailing slash": (pod(), pod(mount={"mountPath": "/site/"})),
    "added mount": (pod(), with_scratch_at("/tmp")),
    "higher limit": (pod({"emptyDir": {"sizeLimit": "1Mi"}}), pod({"emptyDir": {"sizeLimit": "1Gi"}})),
    "another label": (in_directory(LABEL, part="a"), in_directory(LABEL, part="a", team="b")),
}


@pytest.mark.parametrize("case", DOUBTFUL)
def test_a_probe_does_not_vouch_for_other_fields(case):
    old, new, expected = DOUBTFUL[case]
    [line] = doubts(old, new)
    assert expected in line


@pytest.mark.parametrize("case", ORDINARY)
def test_an_ordinary_release_is_left_to_its_probe(case):
    assert doubts(*ORDINARY[case]) == []


def test_the_key_behind_a_directory_is_known():
    assert [each[:3] for each in path_uses(in_directory(KEY)["spec"])] == [("ConfigMap", "site", ("part",))]
