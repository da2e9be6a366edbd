"""Goal: one object cannot end a diagnosis, fill its report, or make its work grow faster than its input. Method:
objects from memory, in which two lists grow together. The work is the number of executed lines."""

import difflib
import sys
from unittest.mock import Mock

import pytest
from knarr.client.errors import ConnectionFailed
from knarr.client.resources import PODS
from knarr.diagnosis import budget, reader, run
from knarr.diagnosis.inquiry import CAUSES_MAX

from tests.support.work import count_lines
from tests.unit.diagnosis.fake_api import (
    TIME,
    FakeApi,
    claim_volume,
    container,
    event,
    exited,
    node,
    owned_by,
    pod,
    service,
    stored,
    waiting,
)

CREATING = waiting("ContainerCreating")
WEB = {"matchLabels": {"app": "web"}}


def containers(names, **fields):
    return [container(each, **fields) for each in names]


def deployment(name, labels):
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}}
    return stored("Deployment", name, spec)


def disruption_budget(name, selector):
    return stored("PodDisruptionBudget", name, {"selector": selector}, {"observedGeneration": 1})


def missing_keys(names):
    env = [{"name": each, "valueFrom": {"configMapKeyRef": {"name": "map", "key": f"{each}x"}}} for each in names]
    keys = stored("ConfigMap", "map", data=dict.fromkeys(names, ""))
    return [keys, pod(containers=[container(env=env)], state=waiting("CreateContainerConfigError"))]


def ports_of_one_pod(names):
    ports = [{"name": each, "containerPort": at + 1, "protocol": "TCP"} for at, each in enumerate(names)]
    return [pod(containers=[container(ports=ports)]), service("web", targets=[*names, *map(str.upper, names)])]


def readiness_gates(names):
    gated = pod(readinessGates=[{"conditionType": each} for each in names])
    gated["status"]["conditions"] = [{"type": each, "status": "True"} for each in ("ContainersReady", *names)]
    return [gated]


def deleted_claims(names):
    deleted = {"deletionTimestamp": TIME, "finalizers": ["kubernetes.io/pvc-protection"]}
    claims = [stored("PersistentVolumeClaim", each, {"volumeName": each}, metadata=deleted) for each in names]
    return [*claims, *(pod(each, volumes=[claim_volume(each)]) for each in names)]


def many_owners(names):
    owners = [{"apiVersion": "v1", "kind": "Secret", "name": each, "uid": each} for each in names]
    return [pod(containers=containers(names), state=exited(1), metadata={"ownerReferences": owners})]


#: Each makes objects from a list of names.
PAIRS = {
    "keys and variables": missing_keys,
    "ports and named ports": ports_of_one_pod,
    "gates and conditions": readiness_gates,
    "deleted claims and pods": deleted_claims,
    "containers and owners": many_owners,
    "ports and pods": lambda names: [*map(pod, names), service("web", targets=range(1, len(names)))],
    "Services and their pods": lambda names: [*map(pod, names), *map(service, names)],
    "Services and other pods": lambda names: [
        *(pod(each, metadata={"labels": {"app": each}}) for each in names),
        *(service(each, {"app": f"{each}x"}) for each in names),
    ],
    "Services and workloads": lambda names: [
        *(deployment(each, {"app": each}) for each in names),
        *(service(each, {"app": each}) for each in names),
    ],
    "workloads with one selector": lambda names: [*map(pod, names), *(deployment(x, {"app": "web"}) for x in names)],
    "budgets and pods of a drain": lambda names: [
        node("cordoned", unschedulable=True),
        *(pod(each, nodeName="cordoned") for each in names),
        *(disruption_budget(each, WEB) for each in names),
    ],
    "containers and Events": lambda names: [
        pod(containers=containers(names), state=CREATING),
        *(event(each, "Pulled", "", each) for each in names),
    ],
    "Events and Events": lambda names: [
        pod(state=exited(137), restartPolicy="Never"),
        *(event(each, "Killing", "", "c") for each in names),
    ],
    "containers and image volumes": lambda names: [
        pod(
            containers=containers(names),
            state=waiting("InvalidImageName"),
            volumes=[{"name": each, "image": {"reference": each}} for each in names],
        )
    ],
    "volumes and mounts": lambda names: [
        pod(
            containers=[container(volumeMounts=[{"name": each, "mountPath": f"/{each}"} for each in names])],
            state=exited(128, "StartError", 'exec: "web": executable file not found in $PATH'),
            volumes=[claim_volume(each) for each in (*names, *map(str.upper, names))],
        )
    ],
}


def names_of(count):
    return [f"name-{number:05}" for number in range(count)]


class UncountedApi(FakeApi):
    """The server's own lines would dilute the growth of the diagnosis."""

    async def request(self, *arguments, **options):
        counter = sys.gettrace()
        sys.settrace(None)
        try:
            return await super().request(*arguments, **options)
        finally:
            sys.settrace(counter)


@pytest.mark.parametrize("pair", PAIRS)
def test_equal_growth_of_the_input_adds_equal_work(pair, monkeypatch):
    for name, small in (("_INITIAL_STEPS", 0), ("_STEPS_PER_INPUT", 4), ("_FREE_STEPS", 10), ("_GUESS_PAIRS_MAX", 0)):
        monkeypatch.setattr(budget, name, small)
    monkeypatch.setattr(reader, "_EVENTS_MAX", 20)
    reasons = {each.reason for each in FakeApi(PAIRS[pair](names_of(2))).why().findings}  # This also fills caches.
    assert reasons and "CheckFailed" not in reasons
    small, medium, large = (count_lines(UncountedApi(PAIRS[pair](names_of(count))).why) for count in (60, 120, 180))
    assert large - medium <= 1.05 * (medium - small)


def test_many_missing_keys_get_few_findings_and_fewer_guesses(monkeypatch):
    guess = Mock(return_value=[])
    monkeypatch.setattr(difflib, "get_close_matches", guess)
    findings = FakeApi(missing_keys(names_of(5000))).why(PODS, "p").findings
    assert [each.reason for each in findings] == ["MissingKey"] * (CAUSES_MAX - 1) + ["TooManyFindings"]
    assert 0 < guess.call_count < 5


def test_an_object_with_too_many_pairs_leaves_the_others_their_checks():
    objects = [*map(pod, names_of(200)), service("large", targets=range(1, 5000)), service("small", targets=["http"])]
    found = {(each.object.name, each.reason) for each in FakeApi(objects).why().findings}
    assert found == {("large", "TooComplex"), ("small", "PortMismatch")}


def test_a_namespace_cannot_spend_the_budget_of_another():
    accounts = budget.Budget()
    with pytest.raises(budget.TooMuchWork):
        for _ in range(1000):
            accounts.spend("greedy", 1000)
    accounts.spend("other", 1000)
    assert not accounts.allows_guess("greedy", "word", 10**6) and accounts.allows_guess("other", "word", 10)


def test_a_long_message_is_shortened_before_patterns_search_it():
    objects = [pod(state=exited(128, "StartError", "exec: " * 200_000))]
    (finding,) = FakeApi(objects).why().findings
    assert finding.reason == "CannotStart" and len(finding.evidence[0]) < 700


def test_an_owner_with_a_huge_name_is_not_requested():
    api = FakeApi([pod(state=exited(1), metadata=owned_by("ReplicaSet", "x" * 100_000))])
    api.request = Mock(wraps=api.request)
    assert len(str(api.why())) < 2000
    assert max(len(call.args[1]) for call in api.request.call_args_list) < 100


@pytest.mark.parametrize(
    "bad",
    [
        stored("Service", "bad", {"selector": {"app": "web"}, "ports": [{}]}),
        stored("Deployment", "bad"),
        stored("ResourceQuota", "bad", status={"hard": {"cpu": "much"}, "used": {"cpu": "1"}}),
        stored("Pod", "bad"),
        stored("Job", "bad", metadata={"annotations": "none"}),
    ],
    ids=lambda each: each["kind"],
)
def test_an_object_that_breaks_its_check_gets_a_finding_and_leaves_the_rest(bad):
    diagnosis = FakeApi([bad, pod(state=exited(3))]).why()
    found = [(each.reason, each.object.name) for each in diagnosis.findings]
    assert found == [("ContainerExited", "p"), ("CheckFailed", "bad")]
    assert f"{bad['kind']} bad could not be examined" in str(diagnosis)


class PanicException(BaseException):
    """Like a panic in the core."""


def test_a_panic_costs_one_object_but_a_lost_connection_ends_the_diagnosis(monkeypatch):
    api = FakeApi([service("web")])
    monkeypatch.setitem(run._BY_KIND, ("v1", "Service"), Mock(side_effect=PanicException("overflow")))
    assert [each.evidence for each in api.why().findings] == [("PanicException: overflow",)]
    for error in (ConnectionFailed("refused"), KeyboardInterrupt()):
        monkeypatch.setitem(run._BY_KIND, ("v1", "Service"), Mock(side_effect=error))
        with pytest.raises(type(error)):
            api.why()
