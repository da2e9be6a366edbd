"""Goal: the policies in docs/guides/admission.md work. Method: kubectl applies them unchanged."""

import re
from pathlib import Path
from typing import Any

import pytest

from tests.support.polling import eventually
from tests.support.targets import Answer, Target

DOCS = Path(__file__).parents[2] / "docs" / "guides" / "admission.md"
GROUP = "/apis/admissionregistration.k8s.io/v1"


def deployment(replicas: int) -> dict[str, Any]:
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


def denied(target: Target, path: str, body: dict[str, Any]) -> Answer:
    """Sends a request until it is denied: a kube-apiserver learns of a new policy after a while."""
    return eventually(lambda: (sent := target.http("POST", f"{path}?dryRun=All", body)).code != 201 and sent)


@pytest.fixture
def namespace(target: Target) -> Any:
    name = target.namespace("policies")
    yield name
    target.drop(name)


def test_the_documented_example_limits_replicas(target: Target, namespace: str) -> None:
    text = DOCS.read_text()
    example = re.findall(r"^```yaml\n(.*?)^```", text, re.M | re.S)[0]
    file = target.folder / "policy.yaml"
    file.write_text(example)
    path = f"/apis/apps/v1/namespaces/{namespace}/deployments"
    try:
        target.ok("apply", "-n", namespace, "-f", str(file))
        message = denied(target, path, deployment(4)).message
        assert f"failed to create deployment: {message}\n" in text
        assert target.http("POST", path, deployment(3)).code == 201
        scale = {"Content-Type": "application/merge-patch+json"}
        answer = target.http("PATCH", f"{path}/web", {"spec": {"replicas": 4}}, headers=scale)
        assert (answer.code, answer.json()["reason"], answer.message) == (422, "Invalid", message)
    finally:
        for plural in ("validatingadmissionpolicybindings", "validatingadmissionpolicies"):
            target.http("DELETE", f"{GROUP}/{plural}/replicas.example.com")


def test_the_documented_example_sets_defaults(target: Target, namespace: str) -> None:
    example = re.findall(r"^```yaml\n(.*?)^```", DOCS.read_text(), re.M | re.S)[1]
    path = f"/apis/apps/v1/namespaces/{namespace}/deployments?dryRun=All"
    try:
        target.ok("apply", "-f", "-", stdin=example)
        eventually(lambda: "example.com/owner" in target.post(path, deployment(1))["metadata"].get("annotations", {}))
        assert target.post(path, deployment(1))["spec"]["template"]["spec"]["securityContext"] == {"runAsNonRoot": True}
    finally:
        for plural in ("mutatingadmissionpolicybindings", "mutatingadmissionpolicies"):
            target.http("DELETE", f"{GROUP}/{plural}/defaults.example.com")
    labels = 'error_type="no_error",policy="defaults.example.com",policy_binding="defaults.example.com"'
    assert (
        f"apiserver_mutating_admission_policy_check_total{{{labels}}}" in target.http("GET", "/metrics").body.decode()
    )
