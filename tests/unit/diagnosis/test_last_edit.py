"""Goal: `why` names the last edit before a fault, and no other. Method: faulty objects and a written history, served
from memory. Times are seconds after the fault began; an hour has passed since."""

import json
from copy import deepcopy
from datetime import UTC, datetime

import pytest
from knarr.client import resources
from knarr.client.errors import BadRequest, ConnectionFailed, Forbidden, NotFound
from knarr.client.history import HISTORY_PATH
from knarr.conventions.history import HISTORY_OFF
from knarr.kits import clock
from knarr.kits.text.timestamps import format_micro_time, format_time, seconds_or_zero

from tests.unit.diagnosis import entrance_objects
from tests.unit.diagnosis.fake_api import (
    TIME,
    FakeApi,
    claim_volume,
    container,
    exited,
    node,
    owned_by,
    pod,
    service,
    stored,
    waiting,
)

BEGAN = seconds_or_zero(TIME)
HOUR, DAY = 3600, 86_400
GROUPS = {"Deployment": "apps", "ReplicaSet": "apps", "Widget": "example.com"}
ADD_ON = "system:serviceaccount:certificates:injector"
USES = {
    "envFrom": [{"configMapRef": {"name": "config", "optional": True}}],
    "env": [
        {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}},
        {"name": "DB_HOST", "value": "database"},
    ],
}
RESTART = {"spec": {"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": TIME}}}}}
LABELLED = stored("Deployment", "web", metadata={"labels": {"a": "b"}})


class ApiWithHistory(FakeApi):
    """failure: what the history's route raises."""

    def __init__(self, objects, changes=(), gaps=(), failure=None):
        super().__init__(objects)
        self.changes = sorted(changes, key=lambda each: each["revision"], reverse=True)
        self.gaps, self.failure, self.paths = gaps, failure, []

    async def request(self, method, path, params=None, **options):
        self.paths.append(path)
        if path != HISTORY_PATH:
            return await super().request(method, path, params, **options)
        assert "secrets" not in params
        if self.failure:
            raise self.failure
        found = [
            each
            for each in self.changes
            if all(each[name] == params.get(name, each[name]) for name in ("resource", "namespace", "name"))
            and params.get("since", "") <= each["time"] <= params.get("until", "9")
            and (each["class"] == "edit" or params.get("include") == "all" or is_lasting(each, params))
            and each["revision"] < int(params.get("before", 10**12))
        ]
        gaps = [{"since": moment(since), "until": moment(until)} for since, until in self.gaps]
        return json.dumps({"changes": found[: int(params["limit"])], "next": 0, "gaps": gaps})


def is_lasting(change, params):
    return params.get("include") == "lasting" and change["operation"] == "delete"


@pytest.fixture(autouse=True)
def an_hour_later(monkeypatch):
    monkeypatch.setattr(clock, "now", lambda: datetime.fromtimestamp(BEGAN + HOUR, UTC))


def moment(seconds):
    return format_micro_time(BEGAN + seconds)


def edit(seconds, title, after=None, before=None, operation="update", **fields):
    """Its entry's id is made from its time."""
    kind, name = title.split()
    base = stored(kind, name)
    return {
        "revision": int((seconds + 100 * DAY) * 10),
        "time": moment(seconds),
        "entry": entry_at(seconds),
        "user": "alice",
        "program": "kubectl/v1.30.0 (linux/amd64)",
        "class": "edit",
        "operation": operation,
        "group": GROUPS.get(kind, ""),
        "resource": f"{kind.lower()}s",
        "kind": kind,
        "namespace": base["metadata"].get("namespace", ""),
        "name": name,
        "before": None if operation == "create" else base | (before or {}),
        "after": None if operation == "delete" else base | (after or {"spec": {"size": 2}}),
        **fields,
    }


def entry_at(seconds):
    return f"{int((seconds + 100 * DAY) * 10):010x}"


def broken_pod(state=None, name="p", **spec):
    state = state or waiting("InvalidImageName")
    volumes = [claim_volume("data"), {"name": "v", "projected": {"sources": [{"secret": {"name": "tls"}}]}}]
    mounts = [{"name": "data", "mountPath": "/data"}]
    own = [container(volumeMounts=mounts, **USES)]
    item = pod(name, own, state, owned_by("ReplicaSet", "web-1"), volumes=volumes, **spec)
    item["status"]["conditions"] = [{"type": "Ready", "status": "False", "lastTransitionTime": TIME}]
    return item


def with_owners(*pods):
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "name": "shop", "uid": "w", "controller": True}
    selector = {"selector": {"matchLabels": {"app": "web"}}, "replicas": 1}
    return [
        *pods,
        stored("ReplicaSet", "web-1", selector, metadata=owned_by("Deployment", "web") | {"labels": {"app": "web"}}),
        stored("Deployment", "web", selector, metadata={"ownerReferences": [widget]}),
    ]


def with_pod_labels(labels):
    return {"spec": {"template": {"metadata": {"labels": labels}}}}


def named(objects, changes, resource=resources.PODS, name="p"):
    """The time of the edit that is named for the first finding, or None."""
    found = ApiWithHistory(objects, changes).why(resource, name).findings[0].last_edit
    return found and round(found.time.timestamp() - BEGAN, 1)


@pytest.mark.parametrize(
    "title",
    [
        *("Pod p", "ReplicaSet web-1", "Deployment web", "Widget shop", "ConfigMap config", "Secret db"),
        *("Secret tls", "PersistentVolumeClaim data", "Service database", "Node n"),
    ],
)
@pytest.mark.parametrize("operation", ["create", "update", "delete"])
def test_the_pod_its_owners_and_what_it_uses_are_looked_at(title, operation):
    others = [edit(-2, "ConfigMap other"), edit(-3, "Node other"), edit(-4, "Secret config")]
    assert named(with_owners(broken_pod()), [edit(-9, title, operation=operation), *others]) == -9


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([edit(-60, "Deployment web"), edit(-30, "Secret db")], -30),
        ([edit(-60, "Deployment web"), edit(5, "Deployment web")], -60),
        ([edit(0.9, "Deployment web")], 0.9),  # a status has only whole seconds
        ([edit(-HOUR, "Deployment web")], None),
        ([edit(-5, "Deployment web", **{"class": "controller"})], None),
        ([edit(-5, "Secret db", operation="erase")], None),
        ([edit(-60, "Secret db"), edit(-1, "Deployment web", RESTART)], -60),
        ([edit(-60, "Secret db"), edit(-1, "Deployment web", LABELLED)], -60),
        ([edit(-60, "Secret db"), edit(-1, "Pod p", None, broken_pod(), "delete")], -60),
        ([edit(-1, "Deployment web", RESTART)], -1),
    ],
)
def test_the_last_edit_shortly_before_the_fault_is_named(changes, expected):
    assert named(with_owners(broken_pod()), changes) == expected


def test_the_fault_of_a_workload_began_with_its_oldest_pod():
    later = broken_pod(name="a")
    later["metadata"]["creationTimestamp"] = format_time(BEGAN + 60)
    changes = [edit(-1, "Deployment web"), edit(59, "Deployment web", {"spec": {"replicas": 2}})]
    assert named(with_owners(later, broken_pod()), changes, resources.DEPLOYMENTS, "web") == -1


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        (edit(-1, "Deployment web", RESTART), -3 * DAY),
        (edit(-1, "Deployment web"), -3 * DAY),
        (edit(-1, "Deployment web", {"spec": {"secretName": "db"}}), -1),
    ],
)
def test_a_missing_object_has_been_missing_since_its_deletion_unless_the_reference_is_newer(later, expected):
    objects = with_owners(broken_pod(waiting("CreateContainerConfigError")))
    assert named(objects, [edit(-3 * DAY, "Secret db", operation="delete"), later]) == expected


def crash_loop(crashes, created, *, forgotten=0):
    """A pod without a probe, and its history. It is ready for a second before each crash, unless `crashes` has the
    times of its start and its end. forgotten: crashes whose changes have expired."""
    current = broken_pod()
    current["metadata"]["creationTimestamp"] = format_time(BEGAN + created)
    creation = edit(created, "Pod p", deepcopy(current), None, "create", **{"class": "controller"})
    changes = [] if forgotten else [creation]
    for count, crash in enumerate(crashes, forgotten + 1):
        started, ended = crash if isinstance(crash, tuple) else (crash - 1, crash)
        before, status = deepcopy(current), current["status"]
        before["status"]["conditions"][0] |= {"status": "True", "lastTransitionTime": format_time(BEGAN + started)}
        status["conditions"][0]["lastTransitionTime"] = format_time(BEGAN + ended)
        last = {"terminated": exited(1)["terminated"] | {"finishedAt": format_time(BEGAN + ended)}}
        status["containerStatuses"][0] |= {"state": waiting("CrashLoopBackOff"), "lastState": last}
        status["containerStatuses"][0]["restartCount"] = count
        changes.append(edit(ended, "Pod p", deepcopy(current), before, **{"class": "status"}))
    return current, changes


@pytest.mark.parametrize(
    ("loop", "expected"),
    [
        (crash_loop([2, 4, 15, 40, 90], created=0), -1),
        (crash_loop([(-DAY, 2), 4, 15, 40, 90], created=-DAY), -1),
        (crash_loop([2, 4, (15, 70), 72, 90], created=0), 60),  # it had recovered
        (crash_loop([3000, 3300], created=0, forgotten=12), -1),
        (crash_loop([300, 600], created=-DAY, forgotten=12), None),
    ],
)
def test_a_crash_loop_began_with_its_first_crash(loop, expected):
    current, statuses = loop
    changes = [edit(-1, "ConfigMap config"), edit(60, "Deployment web"), edit(-DAY - 1, "Deployment web")]
    assert named(with_owners(current), [*changes, *statuses]) == expected


def test_the_fault_of_a_node_is_not_blamed_on_its_pods():
    down = node("down")
    down["status"]["conditions"] = [{"type": "Ready", "status": "Unknown", "lastTransitionTime": TIME}]
    objects = [down, *with_owners(broken_pod(nodeName="down"))]
    assert named(objects, [edit(-1, "Deployment web")]) is None
    assert named(objects, [edit(-1, "Deployment web"), edit(-5, "Node down")]) == -5


def test_any_node_concerns_a_pod_that_fits_on_none():
    pending = broken_pod(nodeName="")
    del pending["spec"]["volumes"]
    unscheduled = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "lastTransitionTime": TIME}
    pending["status"] = {"phase": "Pending", "conditions": [unscheduled | {"message": "0/1 nodes are available"}]}
    assert named([pending], [edit(-5, "Node n", {"spec": {"unschedulable": True}})]) == -5


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (edit(60, "Service web"), 60),
        (edit(60, "Deployment a", None, with_pod_labels({"app": "web"}), "delete"), 60),
        (edit(60, "Deployment a", None, with_pod_labels({"app": "db"}), "delete"), None),
        (edit(60, "Widget a", with_pod_labels(5)), None),
        (edit(-DAY, "Service web"), None),
    ],
)
def test_a_service_without_pods_gets_a_recent_edit_of_itself_or_of_what_it_selected(change, expected):
    assert named([service("web")], [change], resources.SERVICES, "web") == expected


def test_the_text_and_the_json_say_who_when_what_and_how_to_go_back():
    image = edit(-1, "Deployment web", {"spec": {"image": "Web"}}, {"spec": {"image": "web"}}, command="knarr apply")
    secret = edit(-2, "Secret db", {"data": {"password": "bmV3"}}, {"data": {"password": "b2xk"}}, entry=image["entry"])
    report = ApiWithHistory(with_owners(broken_pod()), [image, secret]).why(resources.PODS, "p")
    lines = ["Deployment web: spec.image: web -> Web", "Secret db was changed: data.password"]
    undo = " && ".join(f"knarr undo {entry_at(-1)} {each} -n team" for each in ("deployment.apps/web", "secret/db"))
    assert str(report).splitlines()[-4:] == [
        "  history:  the last edit before this fault was 60m ago, by alice with knarr apply",
        *(f"            {each}" for each in lines),
        f"            to take it back: {undo}",
    ]
    assert report.to_dict()["findings"][0]["lastEdit"] == {
        "id": entry_at(-1),
        "time": "2019-12-31T23:59:59.000000Z",
        "age": "60m",
        "user": "alice",
        "program": "knarr apply",
        "changes": lines,
        "undo": undo,
    }


def test_what_users_write_cannot_reach_the_terminal_or_the_command():
    hostile = edit(-1, "Deployment web", {"spec": {"\x1b[2J": "\x07"}}, user="\x1b]0;", command="a\nb", entry="1; rm")
    report = ApiWithHistory(with_owners(broken_pod()), [hostile]).why(resources.PODS, "p")
    assert all(line.isprintable() for line in str(report).split("\n"))
    assert r"with a\nb" in str(report) and "knarr undo" not in str(report)


@pytest.mark.parametrize(("gap", "is_noted"), [((-20, -10), True), ((-90, -70), False), ((10, 20), False)])
def test_a_gap_that_may_hide_a_later_edit_is_noted(gap, is_noted):
    report = ApiWithHistory(with_owners(broken_pod()), [edit(-60, "Secret db")], [gap]).why(resources.PODS, "p")
    assert any("the history has a gap" in each for each in report.notes) == is_noted


@pytest.mark.parametrize(
    "failure",
    [
        NotFound(404, "NotFound", "404 page not found"),
        BadRequest(400, "BadRequest", "history is off", {"causes": [{"reason": HISTORY_OFF}]}),
        Forbidden(403, "Forbidden", "no", {"kind": "history"}),
        ConnectionFailed("timed out"),
    ],
)
def test_without_history_the_result_is_unchanged_and_costs_one_request(failure):
    objects = [*with_owners(broken_pod(), crash_loop([2], 0)[0] | {"metadata": broken_pod(name="q")["metadata"]})]
    without = ApiWithHistory([*objects, service("lost", {"app": "lost"})], failure=failure)
    report = without.why()
    assert len([each for each in report.findings if each.severity == "error"]) == 3
    assert without.paths.index(HISTORY_PATH) == len(without.paths) - 1
    assert "history" not in str(report) and "lastEdit" not in json.dumps(report.to_dict())
    assert not report.unchecked


def test_a_healthy_object_costs_no_request():
    api = ApiWithHistory([pod()], [edit(-1, "Pod p")])
    assert api.why(resources.PODS, "p").status == "healthy"
    assert HISTORY_PATH not in api.paths


def owned_claim(kind, name, **reference):
    owner = {"apiVersion": "v1", "kind": kind, "name": name, "uid": f"{kind}-{name}", **reference}
    others = [owner | {"name": "other"}]
    return stored(
        "PersistentVolumeClaim", "a", {"volumeName": "v"}, {"phase": "Bound"}, {"ownerReferences": [*others, owner]}
    )


@pytest.mark.parametrize(
    ("created", "claims", "is_offered"),
    [
        ("PersistentVolumeClaim data", [], False),
        ("Widget shop", [], False),
        ("ConfigMap config", [owned_claim("ConfigMap", "config")], False),
        ("Deployment web", [owned_claim("Pod", "p")], False),
        ("Deployment web", [owned_claim("ConfigMap", "config")], True),
    ],
)
def test_no_undo_is_offered_that_may_delete_a_claim(created, claims, is_offered):
    api = ApiWithHistory([*with_owners(broken_pod()), *claims], [edit(-9, created, operation="create")])
    found = api.why(resources.PODS, "p").findings[0].last_edit
    assert found.changes and bool(found.undo) == is_offered


def test_an_undo_of_a_creation_says_what_it_deletes():
    changes = [edit(-9, each, operation="create") for each in ("Deployment web", "Secret db")]
    found = ApiWithHistory(with_owners(broken_pod()), changes).why(resources.PODS, "p").findings[0].last_edit
    assert found.undo_effects[-1] == "an undo deletes Secret db, Deployment web with its pods"


@pytest.mark.parametrize("operation", ["create", "update"])
def test_an_undo_of_a_network_policy_says_that_it_may_open_pods(operation):
    change = edit(60, "NetworkPolicy guard", operation=operation, group="networking.k8s.io", resource="networkpolicies")
    objects = [
        entrance_objects.service(),
        entrance_objects.pod(),
        entrance_objects.policy(ingress=[{"ports": [{"port": 80}]}]),
    ]
    report = ApiWithHistory(objects, [change]).why()
    (found,) = (each.last_edit for each in report.findings if each.reason == "PolicyPortMismatch")
    assert (
        found.undo and found.undo_effects[-1] == "an undo may open pods to traffic that NetworkPolicy guard now blocks"
    )


def test_the_workload_is_not_blamed_for_a_load_balancer_without_an_address():
    balancer = service("web")
    balancer["spec"]["type"] = "LoadBalancer"
    changes = [
        edit(60, each, with_pod_labels({"app": "web"}), None, "create") for each in ("Service web", "Deployment web")
    ]
    report = ApiWithHistory([balancer], changes).why(resources.SERVICES, "web")
    (found,) = (each.last_edit for each in report.findings if each.reason == "NoLoadBalancer")
    assert found.undo == f"knarr undo {entry_at(60)} service/web -n team"


def test_a_persons_edit_is_preferred_to_that_of_a_service_account():
    routine = edit(-1, "Secret db", user=ADD_ON)
    assert named(with_owners(broken_pod()), [edit(-60, "Deployment web"), routine]) == -60
    assert named(with_owners(broken_pod()), [routine]) == -1


TARGET = {"namespace": "team", "name": "hook", "port": 443}
USERS_OF_A_SERVICE = [
    stored("ValidatingWebhookConfiguration", "hook", webhooks=[{"name": "h", "clientConfig": {"service": TARGET}}]),
    stored(
        "APIService",
        "v1.shop",
        {"group": "shop", "version": "v1", "service": TARGET},
        {"conditions": [{"type": "Available", "status": "False", "reason": "ServiceNotFound"}]},
    ),
]
BY_CONTROLLER = {"class": "controller"}


@pytest.mark.parametrize("user", USERS_OF_A_SERVICE, ids=lambda each: each["kind"])
@pytest.mark.parametrize(
    ("changes", "target"),
    [
        ([edit(-DAY, "Service hook", operation="delete")], "service/hook -n team"),
        (
            [
                edit(-DAY - 1, "Namespace team", verb="delete"),
                edit(-DAY, "Service hook", operation="delete", **BY_CONTROLLER),
            ],
            "namespace/team",
        ),
        ([], ""),
    ],
)
def test_the_deletion_of_a_missing_service_is_named_instead_of_an_add_ons_write(user, changes, target):
    group = "apiregistration.k8s.io" if user["kind"] == "APIService" else "admissionregistration.k8s.io"
    injection = edit(60, f"{user['kind']} {user['metadata']['name']}", user=ADD_ON, group=group)
    (finding,) = ApiWithHistory([user], [*changes, injection]).why().findings
    assert (finding.last_edit.undo.split(" ", 3)[3] if finding.last_edit else "") == target
    assert (target == "namespace/team") == ("Service hook went with it" in str(finding.last_edit))


def test_a_removed_node_is_not_blamed_on_the_workload_and_its_volume_is_named():
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["gone"]}]}
    volume = stored("PersistentVolume", "v", {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}})
    claim = stored("PersistentVolumeClaim", "data", {"volumeName": "v"}, {"phase": "Bound"})
    objects = [volume, claim, *with_owners(broken_pod(nodeName="gone"))]
    (finding,) = ApiWithHistory(objects, [edit(-9, "Deployment web")]).why(resources.PODS, "p").findings
    assert (finding.reason, finding.last_edit) == ("VolumeNodeMissing", None)
