"""Goal: `why` names the cause of really broken set-ups, and nothing else. Method: break things in a running cluster,
and wait for the exact findings. These need no containers; `tests/manual.sh why` also runs them on Kubernetes."""

import json

import pytest
from knarr.client import ApiError, NotFound

from tests.cluster.diagnosis.cases import CASES, NOWHERE, PASSWORD
from tests.cluster.diagnosis.manifests import WIDGETS, deployment, item, pod, requesting, service, webhook
from tests.cluster.diagnosis.steps import create, explained, partly_explained, user_who_reads
from tests.support.polling import eventually


@pytest.fixture(scope="module", autouse=True)
def broken(client):
    for name, case in CASES.items():
        create(client, name, *case.objects, labels=case.labels)


@pytest.mark.parametrize("name", CASES)
def test_the_cause_is_named(client, name):
    case = CASES[name]
    diagnosis = explained(client, name, case.target, case.reasons, *case.texts, status=case.status)
    assert PASSWORD not in json.dumps(diagnosis.to_dict())


def test_a_healthy_namespace_says_what_was_checked(client):
    explained(client, "healthy", None, "", "no problem found", "1 Deployment, 1 Pod, 1 Service", status="healthy")


def test_a_user_with_few_rights_learns_the_cause_and_what_was_hidden(client, kubeconfig):
    with user_who_reads(client, kubeconfig, "pods", "deployments") as user:
        partly_explained(user, "too-large", "deployment/web", "InsufficientResources", "5000 cpu", "may not list nodes")
        partly_explained(
            user, "missing-account", "deployment/web", "MissingServiceAccount", "may not get serviceaccounts"
        )
        partly_explained(
            user, "healthy", None, "", "no problem found in what could be read", "services", status="unknown"
        )


def test_a_full_node_says_how_much_is_missing(client, node):
    memory = client.get("node", node).status.allocatable.memory
    create(client, "full-node", pod(requesting(memory="64Mi"), "first"))
    client.wait("pod/first", "condition=PodScheduled", namespace="full-node", timeout=120)
    client.apply(pod(requesting(memory=memory)), namespace="full-node")
    explained(
        client, "full-node", "pod/web", "InsufficientResources", "the closest node", "unrequested: 64Mi too little"
    )


def test_an_exceeded_quota_says_by_how_much(client):
    create(client, "quota", item("v1", "ResourceQuota", "team", {"hard": {"requests.cpu": "1"}}))
    client.wait("quota/team", "jsonpath={.status.used}", namespace="quota", timeout=120)
    client.apply(deployment(requesting(cpu="1500m")), namespace="quota")
    texts = "ResourceQuota team is exceeded", "requests.cpu=1500m, with 0 of 1 used: 500m too much"
    explained(client, "quota", "deployment/web", "QuotaExceeded", *texts)
    client.apply(deployment(name="lazy"), namespace="quota")
    explained(client, "quota", "deployment/lazy", "QuotaNeedsResources", "must specify requests.cpu")


def test_a_webhook_that_is_down_leads_to_its_pods(client):
    create(client, "webhook", pod(name="hook", **NOWHERE), service("hook", name="hook", port=443))
    client.apply(webhook("webhook"))

    def is_enforced():
        try:
            client.create(pod(), namespace="webhook", dry_run=True)
        except ApiError as error:
            return "failed calling webhook" in error.message

    eventually(is_enforced)
    client.apply(deployment(), namespace="webhook")
    texts = "the webhook webhook.example.com is down", "its Service webhook/hook has no ready endpoint", "disk=ssd"
    explained(client, "webhook", "deployment/web", "WebhookDown NodeSelectorMismatch", *texts)


def test_a_stuck_rollout_names_the_fault_of_the_new_revision(client):
    create(client, "rollout", deployment())
    explained(client, "rollout", "deployment/web", "", status="healthy")
    client.apply(deployment(spec={"progressDeadlineSeconds": 1}, **NOWHERE), namespace="rollout")
    texts = "1 replica of an earlier revision", "knarr rollout undo deployment/web -n rollout"
    explained(client, "rollout", "deployment/web", "NodeSelectorMismatch RolloutStuck", *texts)


def test_a_custom_resource_leads_to_what_it_owns(client):
    ready = {"type": "Ready", "status": "False", "reason": "Waiting", "message": "no \x1b[2Jreplica"}
    create(client, "custom")
    _, widget = client.apply(
        [WIDGETS, item("example.com/v1", "Widget", "a", status={"conditions": [ready]})], namespace="custom"
    )
    owner = {
        "apiVersion": "example.com/v1",
        "kind": "Widget",
        "name": "a",
        "uid": widget.metadata.uid,
        "controller": True,
    }
    client.apply(pod(metadata={"ownerReferences": [owner]}, **NOWHERE), namespace="custom")
    for target in ("widget/a", None):
        explained(
            client,
            "custom",
            target,
            "NodeSelectorMismatch Condition",
            "Widget a reports Ready=False",
            r"no \x1b[2Jreplica",
        )


def test_a_namespace_is_stuck_on_the_finalizer_of_an_object(client):
    held = {"finalizers": ["example.com/backup"]}
    create(client, "stuck", item("v1", "ConfigMap", "settings", metadata=held), pod(metadata=held, **NOWHERE))
    client.delete("pod/web", namespace="stuck")
    explained(client, "stuck", "pod/web", "Finalizer", "waits for the finalizer example.com/backup", status="")
    client.patch("pod/web", {"metadata": {"finalizers": None}}, namespace="stuck")
    client.delete("namespace/stuck")
    explained(client, None, "namespace/stuck", "Finalizer", "knarr edit configmap/settings -n stuck", status="")


def test_a_missing_object_or_namespace_is_an_error(client):
    with pytest.raises(NotFound):
        client.why("deployment/nobody")
    with pytest.raises(NotFound):
        client.why(namespace="nowhere")
