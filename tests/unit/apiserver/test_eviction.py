"""Goal: evictions are allowed, counted and refused according to the pod's budget, with Kubernetes' texts. Method: a
server without controllers, so that each test sets the statuses of pods and budgets."""

import json
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPResponse, HTTPSConnection
from typing import Any

import pytest
from knarr import Client, Cluster
from knarr.client import ApiError, TooManyRequests
from knarr.client.errors import Forbidden, NotFound, error_from_status
from knarr.client.kubeconfig import load_kubeconfig
from knarr.sdk.sync import SyncClient

REFUSED = "Cannot evict pod as it would violate the pod's disruption budget."
CLOSED = "The disruption budget b does not allow evicting pods currently"
LONG_AGO = "2020-01-01T00:00:00Z"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as made:
        yield made


@pytest.fixture
def client(cluster: Cluster) -> Iterator[SyncClient]:
    yield cluster.client
    for kind in ("pods", "poddisruptionbudgets"):
        for each in cluster.client.list(kind):
            cluster.client.delete(each)


def pod(client: SyncClient, name: str, phase: str = "Running", ready: bool = True) -> None:
    spec = {"containers": [{"name": "c", "image": "i"}], "schedulerName": "none"}  # so that nothing else writes it
    client.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "x"}}, "spec": spec})
    condition = {"type": "Ready", "status": str(ready)}
    client.patch(f"pod/{name}", {"status": {"phase": phase, "conditions": [condition]}}, subresource="status")


def budget(client: SyncClient, name: str = "b", policy: str = "", **status: Any) -> None:
    spec: dict[str, Any] = {"minAvailable": 1, "selector": {"matchLabels": {"app": "x"}}}
    if policy:
        spec["unhealthyPodEvictionPolicy"] = policy
    client.create({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec})
    counts = {"disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 2}
    given = counts | {"observedGeneration": 1} | status
    client.patch(f"pdb/{name}", {"status": given}, subresource="status")


def causes(error: ApiError) -> list[str]:
    return [cause["message"] for cause in error.causes() if cause["reason"] == "DisruptionBudget"]


def post_eviction(cluster: Cluster, name: str, **options: Any) -> tuple[HTTPResponse, dict[str, Any]]:
    """The response and its Status. A plain request, because knarr's client would obey Retry-After five times."""
    pki, server = cluster.kubeconfig.parent / "pki", load_kubeconfig(cluster.kubeconfig).servers[0]
    context = ssl.create_default_context(cafile=pki / "ca.crt")
    context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": options}
    with closing(HTTPSConnection(server.removeprefix("https://"), context=context)) as connection:
        path = f"/api/v1/namespaces/default/pods/{name}/eviction"
        connection.request("POST", path, json.dumps(eviction), {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response, json.load(response)


def allowed_condition(status: str, reason: str, message: str = "") -> dict[str, str]:
    said = {"reason": reason, "message": message, "lastTransitionTime": LONG_AGO}
    return {"type": "DisruptionAllowed", "status": status} | said


def test_an_eviction_takes_one_off_the_budget(client: SyncClient) -> None:
    pod(client, "a")
    pod(client, "b")
    budget(client, disruptionsAllowed=1)
    client.evict("a")
    with pytest.raises(NotFound):
        client.get("pod", "a")
    status = client.get("pdb", "b").status
    assert status.disruptionsAllowed == 0 and list(status.disruptedPods) == ["a"]
    with pytest.raises(TooManyRequests, match=REFUSED) as refused:
        client.evict("b")
    assert causes(refused.value) == ["The disruption budget b needs 1 healthy pods and has 1 currently"]
    assert client.get("pod", "b").status.phase == "Running"


def test_a_budget_that_nobody_has_looked_at_allows_nothing(cluster: Cluster, client: SyncClient) -> None:
    pod(client, "a")
    budget(client, disruptionsAllowed=1, observedGeneration=0)
    response, status = post_eviction(cluster, "a")
    error = error_from_status(status)
    assert (response.status, response.headers["Retry-After"], error.message) == (429, "10", REFUSED)
    assert causes(error) == ["The disruption budget b is still being processed by the server."]


@pytest.mark.parametrize(
    ("policy", "healthy", "goes"),
    [("", 1, True), ("", 0, False), ("IfHealthyBudget", 0, False), ("AlwaysAllow", 0, True)],
)
def test_a_pod_that_is_not_ready(client: SyncClient, policy: str, healthy: int, goes: bool) -> None:
    """It may go while enough others are ready, or always if the budget says so, and does not count."""
    pod(client, "a", ready=False)
    budget(client, policy=policy, currentHealthy=healthy)
    if not goes:
        with pytest.raises(TooManyRequests, match=REFUSED):
            client.evict("a")
        return
    client.evict("a")
    assert client.list("pods") == [] and "disruptedPods" not in client.get("pdb", "b").status


@pytest.mark.parametrize("phase", ["Pending", "Succeeded", "Failed"])
def test_a_pod_that_does_not_run_asks_nobody(client: SyncClient, phase: str) -> None:
    pod(client, "a", phase)
    budget(client)
    client.evict("a")
    assert client.list("pods") == []


def test_a_node_evicts_its_own_pods_only(cluster: Cluster, client: SyncClient) -> None:
    # no grace: nobody on the node would end the pod
    spec = {"nodeName": "mine", "terminationGracePeriodSeconds": 0, "containers": [{"name": "c", "image": "i"}]}
    client.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})

    def evict(node: str) -> None:
        whom = {"impersonate_user": f"system:node:{node}", "impersonate_group": "system:nodes"}
        with Client.sync(load_kubeconfig(cluster.kubeconfig).with_headers(**whom)) as kubelet:
            kubelet.evict("a")

    with pytest.raises(Forbidden, match="node other can only evict pods"):
        evict("other")
    assert "deletionTimestamp" not in client.get("pod", "a").metadata
    evict("mine")


def test_two_budgets_are_an_error(client: SyncClient) -> None:
    pod(client, "a")
    budget(client, disruptionsAllowed=1)
    budget(client, "c", disruptionsAllowed=1)
    with pytest.raises(ApiError, match="This pod has more than one PodDisruptionBudget") as refused:
        client.evict("a")
    assert refused.value.code == 500


def test_the_last_disruption_sets_the_condition(client: SyncClient) -> None:
    budget(client, disruptionsAllowed=2, conditions=[allowed_condition("True", "SufficientPods")])
    for name, wanted in (("a", ("True", "SufficientPods")), ("b", ("False", "InsufficientPods"))):
        pod(client, name)
        client.evict(name)
        (condition,) = client.get("pdb", "b").status.conditions
        assert (condition.status, condition.reason) == wanted
    assert condition.observedGeneration == 1 and condition.lastTransitionTime != LONG_AGO


@pytest.mark.parametrize(
    ("healthy", "reason", "message", "cause"),
    [
        (0, "SyncFailed", "no scale", f"{CLOSED} because it failed sync: no scale"),
        (0, "Other", "wait", "The disruption budget b needs 1 healthy pods and has 0 currently"),
        (2, "Other", "wait", f"{CLOSED} (Other): wait"),
        (2, "InsufficientPods", "", CLOSED),
    ],
)
def test_a_refusal_names_its_cause(client: SyncClient, healthy: int, reason: str, message: str, cause: str) -> None:
    pod(client, "a")
    budget(client, currentHealthy=healthy, conditions=[allowed_condition("False", reason, message)])
    with pytest.raises(TooManyRequests) as refused:
        client.evict("a")
    assert causes(refused.value) == [cause]


def test_too_many_unconfirmed_evictions_are_refused(client: SyncClient) -> None:
    pod(client, "a")
    budget(client, disruptionsAllowed=1, disruptedPods={f"p{number}": LONG_AGO for number in range(2001)})
    with pytest.raises(Forbidden, match="DisruptedPods map too big") as refused:
        client.evict("a")
    assert causes(refused.value) == [f"{CLOSED}: too many pending evictions not confirmed by PDB controller"]


def test_concurrent_evictions_use_exactly_the_budget(cluster: Cluster, client: SyncClient) -> None:
    names = [f"p{number}" for number in range(40)]
    for name in names:
        pod(client, name)
    budget(client, disruptionsAllowed=35)
    with ThreadPoolExecutor(len(names)) as pool:
        codes = sorted(pool.map(lambda name: post_eviction(cluster, name)[0].status, names))
    assert codes == [201] * 35 + [429] * 5
    assert len(client.list("pods")) == 5


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"dryRun": ["All"]}, 201),
        ({"ignoreStoreReadErrorWithClusterBreakingPotential": True}, 422),
    ],
)
def test_options_that_change_nothing(cluster: Cluster, client: SyncClient, options: dict[str, Any], code: int) -> None:
    pod(client, "a")
    budget(client, disruptionsAllowed=1)
    before = client.get("pod", "a"), client.get("pdb", "b")
    assert post_eviction(cluster, "a", **options)[0].status == code
    assert (client.get("pod", "a"), client.get("pdb", "b")) == before


@pytest.mark.parametrize("precondition", [{"uid": "another"}, {"resourceVersion": "1"}])
def test_a_failed_precondition_leaves_the_pod(cluster: Cluster, client: SyncClient, precondition: Any) -> None:
    pod(client, "a")
    before = client.get("pod", "a")
    assert post_eviction(cluster, "a", preconditions=precondition)[0].status == 409
    assert client.get("pod", "a") == before


def test_a_repeated_eviction_keeps_the_time_of_the_condition(client: SyncClient) -> None:
    pod(client, "a")
    condition = {"type": "DisruptionTarget", "status": "True", "lastTransitionTime": LONG_AGO}
    client.patch("pod/a", {"status": {"conditions": [condition]}}, subresource="status")
    client.patch("pod/a", {"metadata": {"finalizers": ["example.com/keep"]}})
    client.evict("a")
    (found,) = (one for one in client.get("pod", "a").status.conditions if one.type == "DisruptionTarget")
    client.patch("pod/a", {"metadata": {"finalizers": None}})
    assert (found.reason, found.lastTransitionTime) == ("EvictionByEvictionAPI", LONG_AGO)
