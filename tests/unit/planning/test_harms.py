"""Goal: the counts and harms follow from the moments of a change. Method: tables of states, written by hand."""

import pytest
from knarr.plan_engine.controllers import with_changes
from knarr.plan_engine.course import Course
from knarr.plan_engine.harms import control_plane_harms, storage_harms
from knarr.plan_engine.records import Claim, Node, Pod, Ref, State, Volume, Workload
from knarr.plan_engine.workloads import Findings, assess_workloads

WEB = Ref("StatefulSet", "n", "web")
KEY = ("n", "x")
LABELS = (("app", "web"),)
LEAVING = {"is_ready": False, "is_terminating": True}
WAITING = {"is_ready": False, "phase": "Pending"}
LOST = Node(state="Unknown")


def pod(uid, **fields):
    return Pod(uid, **{"owner": WEB, "node": "a", "labels": LABELS} | fields)


def state(*pods, wanted=None, node=None, **tables):
    workloads = {} if wanted == "deleted" else {WEB: Workload(len(pods) if wanted is None else wanted)}
    nodes = {("", "a"): node or Node(), ("", "b"): Node()}
    return State({("n", each.uid): each for each in pods}, workloads, **{"nodes": nodes} | tables)


def course_of(states):
    course = Course(states[0])
    for each in states[1:]:
        course.observe(each)
    return course


ONE, TWO = state(pod("1")), state(pod("1"), pod("2"))
BARE = state(pod("1", owner=None, images=("a",)))
WORKLOADS = {
    "nothing": ([TWO, TWO], {}, []),
    "scale up": ([ONE, TWO], {"start": 1}, []),
    "scale down": ([TWO, ONE], {"stop": 1}, []),
    "rolling": ([ONE, TWO, state(pod("2"))], {"restart": 1}, []),
    "recreate": ([ONE, state(pod("2", **WAITING)), state(pod("2"))], {"restart": 1}, ["downtime"]),
    "deleted": ([ONE, state(wanted="deleted")], {"stop": 1}, ["stopped"]),
    "scaled to zero": ([ONE, state()], {"stop": 1}, ["stopped"]),
    "does not fit": ([ONE, state(pod("1"), pod("2", **WAITING))], {"pending": 1}, ["pending"]),
    "was Pending anyway": ([state(pod("1", **WAITING))] * 2, {}, []),
    "starts at last": ([state(pod("1", **WAITING)), ONE], {"start": 1}, []),
    "drained": ([TWO, state(pod("1"), pod("3"), node=Node(is_cordoned=True))], {"move": 1}, []),
    "preempted": (
        [TWO, state(pod("1"), pod("2", disruption="PreemptionByScheduler", **LEAVING)), state(pod("1"), pod("3"))],
        {"move": 1},
        ["preemption"],
    ),
    "held on a lost node": (
        [state(pod("1"), pod("2", node="b")), state(pod("1", **LEAVING), pod("2", node="b"), node=LOST)],
        {"stop": 1},
        ["degraded"],
    ),
    "bare pod lost": ([BARE, state(pod("1", owner=None, **LEAVING), node=LOST)], {"stop": 1}, ["pod-lost"]),
    "bare pod's image": ([BARE, state(pod("1", owner=None, images=("b",)))], {"restart": 1}, ["downtime"]),
}


@pytest.mark.parametrize("case", WORKLOADS)
def test_the_counts_and_harms_of_a_workload(case):
    states, counts, expected = WORKLOADS[case]
    changes, harms = assess_workloads(course_of(states), states[-1], Findings())
    names = ("start", "restart", "move", "stop", "pending")
    assert {name: count for each in changes for name in names if (count := getattr(each, name))} == counts
    assert [each.type for each in harms] == expected


def test_the_downtime_on_a_lost_node_is_not_called_a_moment():
    lost = pod("1", **LEAVING)
    states = [ONE, state(lost, node=LOST), state(lost, pod("2", node="b"), wanted=1, node=LOST)]
    _, [harm] = assess_workloads(course_of(states), states[-1], Findings())
    assert harm.message.startswith("it has no ready pod until its pods are evicted (by default after five minutes)")


QUOTA = 'pods "web-x7k2p" is forbidden: exceeded quota: small'


@pytest.mark.parametrize(
    ("findings", "wanted", "expected"),
    [
        (Findings(refusals={WEB: QUOTA}), 2, [("quota", "its pods are refused: exceeded quota: small")]),
        (Findings(refusals={WEB: "no"}), 2, [("admission", "its pods are refused: no")]),
        (Findings(refusals={WEB: "no"}, earlier_refusals=frozenset([WEB])), 2, []),
        (
            Findings(refusals={WEB: "no"}, earlier_refusals=frozenset([WEB])),
            3,
            [("admission", "its pods are refused: no")],
        ),
    ],
)
def test_only_a_new_refusal_is_blamed_on_the_change(findings, wanted, expected):
    _, harms = assess_workloads(Course(state(pod("1"), wanted=2)), state(pod("1"), wanted=wanted), findings)
    assert [(each.type, each.message) for each in harms] == expected


def stored(claim=None, volume=None, **fields):
    return state(claims={KEY: claim} if claim else {}, volumes={("", "v"): volume} if volume else {}, **fields)


CLAIM, VOLUME = Claim("c", "v"), Volume(KEY)
ON_A = {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}]}
RETAINED, LOCAL = Volume(KEY, "Retain"), Volume(KEY, affinity=ON_A)
STORAGE = {
    "deleted": (stored(CLAIM, VOLUME), stored(), ["claim-deleted", "volume-deleted"], "for good"),
    "bin": (stored(CLAIM, Volume(KEY, has_bin=True)), stored(), ["claim-deleted", "volume-deleted"], "bin"),
    "retained": (
        stored(CLAIM, RETAINED),
        stored(None, RETAINED._replace(phase="Released")),
        ["claim-deleted", "stranded"],
        "its data stays",
    ),
    "in use": (
        stored(CLAIM, VOLUME),
        stored(CLAIM._replace(is_terminating=True), VOLUME),
        ["claim-deleted"],
        "as soon",
    ),
    "unread": (stored(CLAIM, Volume(KEY, is_assumed=True)), stored(), ["claim-deleted"], "could not be read"),
    "its node is lost": (stored(CLAIM, LOCAL), stored(CLAIM, LOCAL, node=LOST), ["stranded"], "only on a"),
    "any node will do": (stored(CLAIM, VOLUME), stored(CLAIM, VOLUME, node=LOST), [], ""),
    "ephemeral": (stored(CLAIM._replace(is_ephemeral=True), VOLUME), stored(), [], ""),
    "never bound": (stored(Claim("c", phase="Pending")), stored(), [], ""),
}


@pytest.mark.parametrize("case", STORAGE)
def test_the_harm_to_data(case):
    before, after, expected, phrase = STORAGE[case]
    harms = list(storage_harms(before, after, {}))
    assert [each.type for each in harms] == expected
    assert all(phrase in each.message for each in harms[:1])


@pytest.mark.parametrize(("masters", "is_harm"), [(1, True), (2, True), (3, False)])
def test_losing_a_master_is_harm_without_a_majority(masters, is_harm):
    master = Node(labels=(("node-role.kubernetes.io/control-plane", ""),))
    nodes = {("", str(number)): master for number in range(masters)}
    after = State(nodes=nodes | {("", "0"): master._replace(state="Unknown")})
    assert [each.name for each in control_plane_harms(State(nodes=nodes), after)] == ["0"] * is_harm


def test_a_webhooks_changes_reach_each_pod_of_a_template():
    def member(number):
        spec = {"hostname": f"db-{number}", "containers": ["app"], "volumes": [{"name": "data", "claim": number}]}
        return {"metadata": {"labels": {"index": number}}, "spec": spec}

    admitted = member(0)
    admitted["metadata"]["labels"]["mesh"] = "on"
    admitted["spec"]["containers"].append("proxy")
    admitted["spec"]["volumes"].append({"name": "socket"})
    changed = with_changes(member(1), member(0), admitted)
    assert changed["metadata"]["labels"] == {"index": 1, "mesh": "on"}
    volumes = [{"name": "data", "claim": 1}, {"name": "socket"}]
    assert changed["spec"] == {"hostname": "db-1", "containers": ["app", "proxy"], "volumes": volumes}
