"""The application of a sequence: one pod that writes numbered records. Manifests, Helm or an operator deploy it."""

import json
from dataclasses import dataclass
from pathlib import Path

from tests.chaos.accidents.api import Object

CLAIMS = ("data-db-0", "wal-db-0")
RECORDS, LEDGER, LINGER = "records", "ledger", "linger"
LABEL = "accidents=pruned"
# A record counts as acknowledged once it is in the ledger, a directory of the host that knarr does not manage.
# After SIGTERM, the pod goes on writing while the file `linger` exists.
WRITER = f"""
read id </proc/sys/kernel/random/uuid; id=${{id%%-*}}
trap stopping=1 TERM
n=0; while read line; do n=$((n + 1)); done </data/{RECORDS}
while [ -z "$stopping" ] || [ -e /host/{LINGER} ]; do
  n=$((n + 1))
  echo $n $id >>/data/{RECORDS} && echo $n $id >>/wal/{RECORDS} && echo $n $id >>/host/{LEDGER}
  usleep 500000
done
"""
HOOK_SECONDS = 3  # A pause that is long enough to look like the end of a command.


def pod_spec(script: str) -> Object:
    """The host's network and no token make a pod cheaper to start."""
    container = {"name": "main", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", script]}
    return {"hostNetwork": True, "automountServiceAccountToken": False, "containers": [container]}


@dataclass(frozen=True)
class Application:
    """name: of its namespace and its user. when_scaled, when_deleted: the StatefulSet's policies for its claims."""

    name: str
    folder: Path
    when_scaled: str
    when_deleted: str
    first_node: str

    @property
    def group(self) -> str:
        return f"{self.name}.example.com"

    @property
    def definition_path(self) -> str:
        return f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/databases.{self.group}"

    @property
    def database_path(self) -> str:
        return f"/apis/{self.group}/v1/namespaces/{self.name}/databases/db"

    def path(self, plural: str) -> str:
        version = "apis/apps/v1" if plural == "statefulsets" else "api/v1"
        return f"/{version}/namespaces/{self.name}/{plural}"

    def namespace(self) -> Object:
        return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name, "labels": {"team": "shop"}}}

    def stateful_set(self, version: str, replicas: int = 1) -> Object:
        spec = pod_spec(WRITER)
        spec["terminationGracePeriodSeconds"] = 60
        node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.first_node]}
        preference = {"weight": 100, "preference": {"matchExpressions": [node]}}
        spec["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [preference]}}
        spec["volumes"] = [{"name": "host", "hostPath": {"path": str(self.folder / "host")}}]
        spec["containers"][0] |= {
            "env": [{"name": "VERSION", "value": version}],
            "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in ("data", "wal", "host")],
        }
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        policy = {"whenScaled": self.when_scaled, "whenDeleted": self.when_deleted}
        return _object("apps/v1", "StatefulSet", "db") | {
            "spec": {
                "replicas": replicas,
                "persistentVolumeClaimRetentionPolicy": policy,
                "selector": {"matchLabels": {"app": "db"}},
                "template": {"metadata": {"labels": {"app": "db"}}, "spec": spec},
                "volumeClaimTemplates": [{"metadata": {"name": name}, "spec": claim} for name in ("data", "wal")],
            }
        }

    def settings(self, value: str) -> list[Object]:
        return [
            _object("v1", "ConfigMap", "config") | {"data": {"color": value, "size": value}},
            _object("v1", "Secret", "login") | {"stringData": {"password": value}},
        ]

    def definition(self) -> Object:
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        version = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}, "schema": schema}
        names = {"plural": "databases", "kind": "Database"}
        spec = {"group": self.group, "scope": "Namespaced", "names": names, "versions": [version]}
        kind = _object("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"databases.{self.group}")
        return kind | {"spec": spec}

    def database(self, version: str) -> Object:
        return _object(f"{self.group}/v1", "Database", "db") | {"spec": {"version": version, "replicas": 1}}

    def write_manifest(self, name: str, objects: list[Object]) -> str:
        path = self.folder / f"{name}.json"
        path.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        return str(path)

    def write_chart(self, hook_event: str) -> str:
        """A chart with the value `version`, and a hook that takes a while. Returns its directory."""
        version = "{{ .Values.version }}"
        hook = _object("v1", "Pod", "hook") | {"spec": pod_spec(f"sleep {HOOK_SECONDS}") | {"restartPolicy": "Never"}}
        hook["metadata"]["annotations"] = {
            "helm.sh/hook": hook_event,
            "helm.sh/hook-delete-policy": "before-hook-creation,hook-succeeded",
        }
        (templates := self.folder / "chart" / "templates").mkdir(parents=True, exist_ok=True)
        (templates.parent / "Chart.yaml").write_text("apiVersion: v2\nname: shop\nversion: 1.0.0\n")
        for each in (*self.settings(version), self.stateful_set(version), hook):
            # With indentation, the JSON has no double braces but those of the value.
            (templates / f"{each['metadata']['name']}.yaml").write_text(json.dumps(each, indent=1))
        return str(templates.parent)


def _object(api_version: str, kind: str, name: str) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "labels": dict([LABEL.split("=")])}}
