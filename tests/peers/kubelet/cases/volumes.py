"""Volumes and their mounts."""

from collections.abc import Iterator
from typing import Any

from tests.peers.kubelet.cases.base import HOST, SERVE, Case, Step, api_object, case, container, encoded, resources
from tests.peers.kubelet.cases.environment import CONFIG_ERROR, METADATA, source, value

ITEMS = [{"key": "a", "path": "deep/er/a", "mode": 0o400}, {"key": "b.conf", "path": "b"}]
DOWNWARD = [
    {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
    {"path": "meta/name", "fieldRef": {"fieldPath": "metadata.name"}, "mode": 0o600},
    {"path": "note", "fieldRef": {"fieldPath": "metadata.annotations['note']"}},
    {"path": "cpu", "resourceFieldRef": {"containerName": "main", "resource": "requests.cpu", "divisor": "1m"}},
    {"path": "memory", "resourceFieldRef": {"containerName": "main", "resource": "limits.memory", "divisor": "1Mi"}},
]
TOKEN = {"serviceAccountToken": {"path": "token", "audience": "vault", "expirationSeconds": 7200}}
SOURCES: dict[str, dict[str, Any]] = {
    "empty": {"emptyDir": {}},
    "memory": {"emptyDir": {"medium": "Memory"}},
    "memory-limit": {"emptyDir": {"medium": "Memory", "sizeLimit": "5Mi"}},
    "map": {"configMap": {"name": "settings"}},
    "map-items": {"configMap": {"name": "settings", "items": ITEMS, "defaultMode": 0o755}},
    "map-optional": {"configMap": {"name": "none", "optional": True}},
    "map-optional-key": {"configMap": {"name": "empty", "optional": True, "items": ITEMS}},
    "secret": {"secret": {"secretName": "login"}},
    "secret-mode": {"secret": {"secretName": "login", "defaultMode": 0, "items": [{"key": "user", "path": ".u"}]}},
    "downward": {"downwardAPI": {"items": DOWNWARD}},
    "projected": {
        "projected": {
            "defaultMode": 0o440,
            "sources": [
                {"configMap": {"name": "settings"}},
                {"secret": {"name": "login"}},
                {"downwardAPI": {"items": DOWNWARD}},
                {"secret": {"name": "none", "optional": True}},
            ],
        }
    },
    "token": {"projected": {"sources": [TOKEN]}},
}


def mounted(name: str, volume: dict[str, Any], *mounts: dict[str, Any], main: Any = None, **spec: Any) -> Case:
    """A pod with this volume at /v0, or with these mounts of it."""
    every = [{"name": "v0", "mountPath": f"/v{n}", **mount} for n, mount in enumerate(mounts or [{}])]
    volumes = [{"name": "v0", **volume}]
    return case(name, container(volumeMounts=every, **main or {}), volumes=volumes, metadata=METADATA, **spec)


def _claim(name: str, volume: dict[str, Any], **annotations: str) -> tuple[dict[str, Any], ...]:
    size, common = {"storage": "1Mi"}, {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    persistent = api_object("PersistentVolume", name, spec={"capacity": size, **common, **volume})
    persistent["metadata"]["annotations"] = annotations
    claim = api_object(
        "PersistentVolumeClaim", name, spec={"resources": {"requests": size}, "volumeName": name, **common}
    )
    return persistent, claim


def cases() -> Iterator[Case]:
    for name, volume in SOURCES.items():
        yield mounted(f"volume-{name}", volume)
        yield mounted(f"volume-{name}-group", volume, securityContext={"fsGroup": 2500, "runAsUser": 2000})
    empty, settings = SOURCES["empty"], SOURCES["map"]
    yield mounted("volume-token-user", SOURCES["token"], securityContext={"runAsUser": 2000})
    yield case("volume-service-account", serviceAccountName="robot", automountServiceAccountToken=True)
    yield mounted("volume-memory-of-pod", SOURCES["memory"], main={"resources": resources("", "/40Mi")})
    yield mounted(
        "volume-all-annotations",
        {"downwardAPI": {"items": [{"path": "all", "fieldRef": {"fieldPath": "metadata.annotations"}}]}},
    )
    yield mounted(
        "mount-read-only", empty, {"readOnly": True}, {"readOnly": True, "recursiveReadOnly": "IfPossible"}, {}
    )
    yield mounted("mount-recursive", empty, {"readOnly": True, "recursiveReadOnly": "Enabled"}, until=CONFIG_ERROR)
    yield mounted("mount-relative", empty, {"mountPath": "data/"})
    yield mounted("mount-from-host", empty, {"mountPropagation": "HostToContainer"})
    yield mounted(
        "mount-both-ways", empty, {"mountPropagation": "Bidirectional"}, main={"securityContext": {"privileged": True}}
    )
    yield mounted("mount-subpath", empty, {}, {"subPath": "a/b"}, {"subPath": "c", "readOnly": True})
    yield mounted("mount-subpath-group", empty, {}, {"subPath": "a/b"}, securityContext={"fsGroup": 2500})
    yield mounted("mount-subpath-memory", SOURCES["memory"], {}, {"subPath": "a"})
    yield mounted("mount-subpath-file", settings, {"subPath": "b.conf", "mountPath": "/etc/b.conf"})
    yield mounted("mount-subpath-directory", SOURCES["map-items"], {"subPath": "deep"})
    yield mounted("mount-subpath-missing-key", settings, {}, {"subPath": "none"})
    variables = {"env": [source("POD", "fieldRef", fieldPath="metadata.name"), value("UP", ".."), value("ROOT", "/a")]}
    yield mounted("mount-expression", empty, {}, {"subPathExpr": "logs/$(POD)"}, main=variables)
    for name in ("UP", "ROOT", "NONE"):
        yield mounted(
            f"mount-expression-{name.lower()}", empty, {"subPathExpr": f"$({name})"}, main=variables, until=CONFIG_ERROR
        )
    yield mounted("mount-own-hosts", settings, {"subPath": "a", "mountPath": "/etc/hosts"})
    yield mounted("mount-own-resolver", settings, {"subPath": "a", "mountPath": "/etc/resolv.conf"})
    yield mounted("mount-shared-memory", SOURCES["memory-limit"], {"mountPath": "/dev/shm"})
    for outer in ("empty", "map", "secret"):
        mounts = [{"name": "inner", "mountPath": "/v0/in/ner"}, {"name": "outer", "mountPath": "/v0"}]
        volumes = [{"name": "outer", **SOURCES[outer]}, {"name": "inner", **SOURCES["map-items"]}]
        yield case(f"mount-nested-in-{outer}", container(volumeMounts=mounts), volumes=volumes)
    writer = container(
        "init",
        "umask 077; mkdir /v0/d; echo x >/v0/d/f; chmod 700 /v0",
        volumeMounts=[{"name": "v0", "mountPath": "/v0"}],
    )
    label = Step("ready", "patch", {"metadata": {"labels": {"new": "changed"}}})
    yield mounted(
        "volume-keeps-modes", empty, initContainers=[writer], securityContext={"fsGroup": 2500}, then=(label,)
    )
    yield case("volume-unused", volumes=[{"name": "v0", "configMap": {"name": "none"}}])
    yield from _host_paths()
    yield from _changes()
    for name, volume in {
        "map": {"configMap": {"name": "none"}},
        "secret": {"secret": {"secretName": "none"}},
        "map-key": {"configMap": {"name": "empty", "items": ITEMS}},
        "secret-key": {"secret": {"secretName": "login", "items": ITEMS}},
        "projected": {
            "projected": {"sources": [{"secret": {"name": "none"}}, {"configMap": {"name": "empty", "items": ITEMS}}]}
        },
    }.items():
        yield mounted(f"volume-missing-{name}", volume, until="event:FailedMount")


def _host_paths() -> Iterator[Case]:
    for kind in ("", "DirectoryOrCreate", "FileOrCreate", "Directory", "File", "Socket"):
        name = f"volume-host-{kind.lower() or 'unchecked'}"
        until = "ready" if kind.endswith("Create") or not kind else "event:FailedMount"
        volume = {"hostPath": {"path": str(HOST / name / "new"), "type": kind}}
        yield mounted(name, volume, until=until, securityContext={"fsGroup": 2500})
    yield mounted("volume-host-device", {"hostPath": {"path": "/dev/null", "type": "CharDevice"}})
    yield mounted(
        "volume-host-subpath", {"hostPath": {"path": str(HOST / "volume-host-subpath")}}, {}, {"subPath": "a/b"}
    )
    anywhere = {
        "required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "none", "operator": "DoesNotExist"}]}]}
    }
    for kind, read_only in (("hostPath", False), ("local", False), ("local", True)):
        name = f"volume-claim-{kind.lower()}{'-read-only' * read_only}"
        volume = {kind: {"path": str(HOST / name)}, "nodeAffinity": anywhere}
        objects = _claim(name, volume, **{"pv.beta.kubernetes.io/gid": "77"})
        claim = {"persistentVolumeClaim": {"claimName": name, "readOnly": read_only}}
        yield mounted(name, claim, objects=objects, securityContext={"fsGroup": 2500})


def _changes() -> Iterator[Case]:
    group = {"fsGroup": 2500}
    name = "volume-map-changes"
    step = Step("file:changed", "ConfigMap", {"data": {"a": "changed", "b": None, "c": "new"}})
    objects = (api_object("ConfigMap", name, data={"a": "1", "b": "2"}),)
    yield mounted(name, {"configMap": {"name": name}}, objects=objects, then=(step,), securityContext=group)
    name = "volume-secret-changes"
    step = Step("file:changed", "Secret", {"data": encoded(a=b"changed")})
    objects = (api_object("Secret", name, data=encoded(a=b"1")),)
    yield mounted(name, {"secret": {"secretName": name}}, objects=objects, then=(step,))
    name = "volume-map-appears"
    step = Step("file:changed", "create", api_object("ConfigMap", name, data={"a": "changed"}))
    yield mounted(name, {"configMap": {"name": name, "optional": True}}, then=(step,))
    step = Step("file:changed", "patch", {"metadata": {"labels": {"new": "changed", "app": None}}})
    yield mounted("volume-labels-change", SOURCES["downward"], then=(step,))
    script = f"echo run >>/v0/runs; [ -e /host/ran ] || {{ touch /host/ran; exit 1; }}; {SERVE}"
    yield mounted("volume-survives-restart", SOURCES["memory"], main={"script": script}, until="restarts:1 ready")
