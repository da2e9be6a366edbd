"""Objects as Helm writes them."""

from typing import Any


def record(release: str, version: int, status: str, kind: str = "Secret", namespace: str = "shop") -> dict[str, Any]:
    labels = {"owner": "helm", "name": release, "version": str(version), "status": status}
    metadata = {"name": f"sh.helm.release.v1.{release}.v{version}", "namespace": namespace, "labels": labels}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata}


def owned(release: str, name: str, namespace: str = "shop", **data: str) -> dict[str, Any]:
    annotations = {"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": namespace}
    metadata = {"name": name, "namespace": namespace, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


def hook(name: str) -> dict[str, Any]:
    metadata = {"name": name, "annotations": {"helm.sh/hook": "pre-upgrade"}}
    spec = {"restartPolicy": "Never", "containers": [{"name": "hook", "image": "hook"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
