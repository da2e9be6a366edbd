"""Goal: `why` says when a running pod could not start again, and then advises no restart. Method: objects from
memory, and a node that reports on them."""

import json

import pytest
from knarr.client.errors import Forbidden
from knarr.client.resources import DEPLOYMENTS, PODS, SERVICES, STATEFUL_SETS
from knarr.client.rollouts import REVISION

from tests.unit.diagnosis.fake_api import (
    TIME,
    FakeApi,
    claim_volume,
    container,
    node,
    owned_by,
    pod,
    service,
    stored,
    verdicts,
    waiting,
    workload,
)

MOUNTS = [container(volumeMounts=[{"name": "x", "mountPath": "/x"}])]
FROM_SECRET = {"containers": [container(envFrom=[{"secretRef": {"name": "x"}}])]}
KEY = {"name": "V", "valueFrom": {"secretKeyRef": {"name": "x", "key": "k"}}}
SECRET = stored("Secret", "x", data={"k": ""})
BOUND = stored("PersistentVolumeClaim", "x", {"volumeName": "v"}, {"phase": "Bound"})
RESTART = "knarr rollout restart statefulset/web -n team"


class Cluster(FakeApi):
    """facts: what the node reports about pod p, beyond what release 0.5 does. forbidden: resources."""

    def __init__(self, objects, forbidden=(), **facts):
        super().__init__(objects)
        self.forbidden, self.paths = forbidden, []
        self.facts = {"listeners": None, "redirects": False, "oldImages": [], "sources": {}, **facts}

    async def request(self, method, path, params=None, **options):
        self.paths.append(path)
        if path.endswith("pod-facts"):
            return json.dumps({"Pod-p": self.facts})
        if any(each in path.split("/") for each in self.forbidden):
            raise Forbidden(403, "Forbidden", "no")
        return await super().request(method, path, params, **options)


def running(name="p", owner="StatefulSet", **spec):
    made = pod(name, metadata=owned_by(owner, "web"), **spec)
    made["status"]["containerStatuses"][0]["containerID"] = "containerd://1"
    return made


def mounted(**volume):
    return {"containers": MOUNTS, "volumes": [{"name": "x", **volume}]}


NEEDS = [
    ("Secret", FROM_SECRET),
    ("Secret", {"initContainers": [container("init", env=[KEY])]}),
    ("Secret", mounted(secret={"secretName": "x"})),
    ("ConfigMap", mounted(projected={"sources": [{"configMap": {"name": "x", "items": [{"key": "k"}]}}]})),
    ("PersistentVolumeClaim", mounted(**claim_volume("x"))),
    ("ServiceAccount", {"serviceAccountName": "x"}),
    ("RuntimeClass", {"runtimeClassName": "x"}),
    ("PriorityClass", {"priorityClassName": "x"}),
    ("ResourceClaimTemplate", {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "x"}]}),
]


@pytest.mark.parametrize(("kind", "spec"), NEEDS)
def test_an_object_that_was_deleted_under_a_running_pod_is_an_error(kind, spec):
    objects = [workload("StatefulSet"), running(**spec)]
    for target in ((), (STATEFUL_SETS, "web"), (PODS, "p")):
        (finding,) = Cluster(objects).why(*target).findings
        assert (finding.severity, finding.reason, finding.object.name) == ("error", f"Missing{kind}", "x")
        assert f"{kind} x was deleted" in finding.message and "do not restart" in finding.hint
    assert (
        Cluster([*objects, BOUND | {"kind": kind, "data": {"k": ""}} if "Class" not in kind else stored(kind, "x")])
        .why()
        .status
        == "healthy"
    )


def test_a_deleted_key_is_an_error():
    (finding,) = Cluster([running(containers=[container(env=[KEY])]), SECRET | {"data": {"j": ""}}]).why().findings
    assert finding.reason == "MissingKey" and "the key k of Secret x was deleted" in finding.message


@pytest.mark.parametrize(
    "spec",
    [
        {"containers": [container(envFrom=[{"secretRef": {"name": "x", "optional": True}}])]},
        mounted(secret={"secretName": "x", "optional": True}),
        {"volumes": [{"name": "unmounted", "secret": {"secretName": "x"}}]},
        {"serviceAccountName": "default"},
        FROM_SECRET | {"restartPolicy": "Never", "owner": "Job"},
    ],
)
def test_what_no_start_needs_may_be_gone(spec):
    assert not Cluster([running(**spec)]).why().findings


def test_what_only_the_earlier_template_needs_may_go_during_a_rollout():
    rolling = workload("StatefulSet", updateStrategy={"type": "RollingUpdate"})
    rolling["status"]["updatedReplicas"] = 0
    assert verdicts(Cluster([rolling, running(**FROM_SECRET)]).why()) == ["progressing Incomplete"]
    rolling["spec"]["updateStrategy"]["type"] = "OnDelete"
    assert verdicts(Cluster([rolling, running(**FROM_SECRET)]).why()) == ["error MissingSecret"]


def test_pods_that_run_and_pods_that_fail_share_one_finding():
    failing = running("q", state=waiting("CreateContainerConfigError"), **FROM_SECRET)
    (finding,) = Cluster([running(**FROM_SECRET), failing]).why().findings
    assert finding.affected_counts == {"Pod": 2}


@pytest.mark.parametrize(
    ("missing", "expected"), [([], "warning MissingPullSecret"), ([["Secret", "x", ""]], "error MissingSecret")]
)
def test_a_pull_secret_is_an_error_only_if_the_node_needs_it(missing, expected):
    assert verdicts(Cluster([running(imagePullSecrets=[{"name": "x"}])], missing=missing).why()) == [expected]


def test_a_loaded_image_that_was_removed_is_an_error():
    assert verdicts(Cluster([running()], missing=[], lostImages=["web:1"]).why()) == ["error MissingImage"]


@pytest.mark.parametrize(
    ("facts", "status", "has_note"),
    [
        ({"missing": []}, "healthy", False),
        ({"missing": [["Secret", "x", ""]]}, "unhealthy", False),
        ({}, "healthy", True),
    ],
)
def test_a_user_who_may_not_read_secrets_gets_the_nodes_answer_or_a_note(facts, status, has_note):
    diagnosis = Cluster([running(**FROM_SECRET)], ["secrets"], **facts).why()
    assert (diagnosis.status, diagnosis.unchecked, bool(diagnosis.notes)) == (status, (), has_note)


def test_many_pods_cost_no_more_requests():
    def requests(count):
        secrets = [stored("Secret", f"s{number}", data={"k": ""}) for number in range(count)]
        keys = ({"secretKeyRef": {"name": each["metadata"]["name"], "key": "k"}} for each in secrets)
        pods = [
            running(f"p{at}", containers=[container(env=[KEY | {"valueFrom": key}])]) for at, key in enumerate(keys)
        ]
        cluster = Cluster([*secrets, *pods])
        assert cluster.why().status == "healthy"
        return len(cluster.paths)

    assert requests(30) == requests(60)


def test_neighbours_in_a_list_share_only_what_their_specs_share():
    pods = [running(name, serviceAccountName=account) for name, account in zip("abcd", "xxyx", strict=True)]
    (finding,) = Cluster([*pods, stored("ServiceAccount", "x")]).why().findings
    assert [each.name for each in finding.affected] == ["c"]


def pending():
    made = running("q", state=waiting("ContainerCreating"))
    made["status"]["phase"] = "Pending"
    return made


DELETED_CLAIM = BOUND | {"metadata": BOUND["metadata"] | {"deletionTimestamp": TIME}}


@pytest.mark.parametrize(
    ("objects", "forbidden", "hint"),
    [
        ([running()], [], RESTART),
        ([running(**FROM_SECRET)], [], "do not restart it yet: a new pod cannot start without Secret x"),
        ([running(), running("q", **FROM_SECRET), pending()], [], "do not restart it yet"),
        ([running(**mounted(**claim_volume("x"))), DELETED_CLAIM], [], "do not restart it yet"),
        ([running(), node("n", unschedulable=True)], [], "do not restart it yet: node n is cordoned"),
        (
            [running(**FROM_SECRET)],
            ["secrets"],
            f"first make sure that a new pod does not lack Secret x; then: {RESTART}",
        ),
        ([running(), workload("StatefulSet", updateStrategy={"type": "OnDelete"})], [], "knarr delete pod p -n team"),
        ([running(owner="Deployment"), workload(paused=True)], [], "only new pods get the change"),
    ],
)
def test_a_restart_is_advised_only_if_it_can_succeed(objects, forbidden, hint):
    findings = Cluster([*objects, service("web")], forbidden, oldImages=["web:1"]).why(SERVICES, "web").findings
    assert next(each.hint for each in findings if each.reason == "StaleImage").startswith(hint)


def test_a_deleted_secret_is_not_also_called_changed_by_an_earlier_node():
    assert verdicts(Cluster([running(**FROM_SECRET)], sources={"Secret/x": True}).why()) == ["error MissingSecret"]


@pytest.mark.parametrize(
    ("failed", "spec", "ending"),
    [
        (["2"], {}, "undo deployment/web -n team"),
        (["2", "3"], {}, "-n team --to-revision=1"),
        (["2"], FROM_SECRET, "could not start either"),
    ],
)
def test_a_stuck_rollout_goes_back_only_to_a_revision_that_can_start(failed, spec, ending):
    def replica_set(name, revision):
        metadata = {"labels": {"app": "web"}, "annotations": {REVISION: revision}}
        return stored("ReplicaSet", name, metadata=owned_by("Deployment", "web") | metadata)

    stuck = workload()
    stuck["status"] |= {"replicas": 2, "conditions": [{"type": "Progressing", "status": "False"}]}
    sets = [replica_set("web", "1"), *(replica_set(each, each) for each in failed)]
    findings = Cluster([stuck, *sets, running(owner="ReplicaSet", **spec)]).why(DEPLOYMENTS, "web").findings
    assert next(each.hint for each in findings if each.reason == "RolloutStuck").endswith(ending)
