"""Objects for the tests of `knarr plan`."""

from typing import Any
from unittest.mock import Mock

import pytest
from knarr.planning.report import PlanReport

Object = dict[str, Any]


def template(
    name: str, *, image: str = "app:1", cpu: str = "100m", container: Object | None = None, **spec: Any
) -> Object:
    main = {"name": "app", "image": image, "resources": {"requests": {"cpu": cpu}}} | (container or {})
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [main], **spec}}


def workload(kind: str, name: str, replicas: int = 1, *, spec: Object | None = None, **pod: Any) -> Object:
    fields = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template(name, **pod)}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": fields | (spec or {})}


def deployment(name: str, replicas: int = 1, **fields: Any) -> Object:
    return workload("Deployment", name, replicas, **fields)


def database(name: str, replicas: int = 1, **pod: Any) -> Object:
    """A StatefulSet with a claim for each pod."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claims = [{"metadata": {"name": "data"}, "spec": claim}]
    return workload("StatefulSet", name, replicas, spec={"serviceName": name, "volumeClaimTemplates": claims}, **pod)


def core(kind: str, name: str, **fields: Any) -> Object:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def service(name: str, **spec: Any) -> Object:
    return core("Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80}], **spec})


def budget(name: str, **spec: Any) -> Object:
    fields = {"selector": {"matchLabels": {"app": name}}, **spec}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": fields}


def skip_plans(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give each release a plan that finds nothing. A real plan would start a process each time."""
    report = PlanReport(change="", objects=(), workloads=(), harms=(), assumptions=(), unread=())
    monkeypatch.setattr("knarr.releasing.preparing.rehearse", lambda *_, **__: report)


def break_plans(monkeypatch: pytest.MonkeyPatch, error: Exception) -> None:
    monkeypatch.setattr("knarr.releasing.preparing.rehearse", Mock(side_effect=error))
