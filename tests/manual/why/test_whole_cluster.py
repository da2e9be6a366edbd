"""Goal: `why` examines a whole cluster, and explains faults of its node and its API. Method: as in test_broken.py,
whose namespaces these use. Only `tests/manual.sh why` runs them."""

import json

from tests.cluster.diagnosis.manifests import item, pod, service
from tests.cluster.diagnosis.steps import create, explained
from tests.support.clusters import KNARR, run


def test_the_command_prints_text_or_json_and_fails_unless_healthy(client, kubeconfig):
    def why(*arguments):
        return run(KNARR, "why", *arguments, "--kubeconfig", kubeconfig)

    explained(client, "healthy", None, "", status="healthy")
    explained(client, "missing-class", None, "MissingStorageClass")
    explained(client, "pod-security", None, "PodSecurity")
    done = why("-n", "healthy", "deploy", "web")
    assert (done.code, done.out) == (0, "Deployment healthy/web is healthy: its replica is available\n")
    done = why("-A", "-o", "json")
    found = {(each["object"]["namespace"], each["reason"]) for each in json.loads(done.out)["findings"]}
    assert done.code == 1 and {("", "MissingStorageClass"), ("pod-security", "PodSecurity")} <= found
    assert "healthy" not in {namespace for namespace, _ in found}
    done = why("pod/nobody")
    assert (done.code, done.out) == (1, "") and "Pod default/nobody was not found" in done.err


def test_a_taint_is_named(client, node):
    client.patch(f"node/{node}", {"spec": {"taints": [{"key": "team", "value": "db", "effect": "NoSchedule"}]}})
    create(client, "taint", pod(nodeSelector={"role": "db"}))
    explained(client, "taint", "pod/web", "NodeSelectorMismatch")
    client.patch(f"node/{node}", {"metadata": {"labels": {"role": "db"}}})
    explained(client, "taint", "pod/web", "UntoleratedTaint", f"the taint team=db:NoSchedule of node {node}")


def test_a_budget_blocks_a_drain(client, node):
    budget = {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}
    client.apply(item("policy/v1", "PodDisruptionBudget", "web", budget), namespace="healthy")
    explained(client, "healthy", "pdb/web", "NoDisruptionAllowed", "and has 1", status="healthy")
    client.patch(f"node/{node}", {"spec": {"unschedulable": True}})
    texts = (
        "cannot be drained",
        "PodDisruptionBudget web does not allow",
        "needs 1 ready pod (minAvailable: 1), and has 1",
    )
    explained(client, None, f"node/{node}", "DrainBlocked", *texts)
    explained(client, "healthy", None, "DrainBlocked", *texts)


def test_an_unavailable_api_leads_to_its_service(client):
    create(client, "aggregated", service("api", name="api", port=443))
    spec = {"group": "shop.example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}
    spec |= {"service": {"namespace": "aggregated", "name": "api"}, "insecureSkipTLSVerify": True}
    api = client.apply(item("apiregistration.k8s.io/v1", "APIService", "v1.shop.example.com", spec))
    explained(client, None, api, "APIUnavailable SelectorMismatch", "the API shop.example.com/v1 is unavailable")
    client.delete(api)
