"""Goal: a drain removes the pods that kubectl would, retries what may pass later, and ends at its timeout. Method: a
server in memory, in skipped time."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from knarr.client import drain
from knarr.client.drain import DrainOptions
from knarr.client.errors import Forbidden, NotFound, TooManyRequests

from tests.support.jumping_clock import elapsed, on_jumping_clock

MISSING = NotFound(404, "NotFound", "missing")
DENIED = Forbidden(403, "Forbidden", "denied", {"causes": [{"reason": "Other"}]})
BUDGET = TooManyRequests(429, "", "budget")
TERMINATING = Forbidden(403, "", "leaving", {"causes": [{"reason": "Other"}, {"reason": "NamespaceTerminating"}]})
LONG_AGO, FAR_AHEAD = "2001-01-01T00:00:00Z", "2999-01-01T00:00:00Z"


def pod(owner="apps/v1 ReplicaSet", phase="Running", volumes=(), name="p", **metadata):
    version, _, kind = owner.partition(" ")
    owners = [{"apiVersion": version, "kind": kind, "name": "o", "controller": True}] if owner else []
    metadata = {"name": name, "namespace": "n", "uid": "u", "ownerReferences": owners} | metadata
    return {"metadata": metadata, "spec": {"volumes": volumes}, "status": {"phase": phase}}


DAEMON, LOCAL = "apps/v1 DaemonSet", [{"secret": {}}, {"emptyDir": {}}]


@pytest.mark.parametrize(
    ("item", "flag", "owner_error", "verdict"),
    [
        (pod(), "", DENIED, "remove"),
        (pod("other/v1 DaemonSet"), "", None, "remove"),
        (pod(DAEMON), "", None, "error: DaemonSet-managed"),
        (pod(DAEMON), "force", None, "error: DaemonSet-managed"),
        (pod(DAEMON), "ignore_daemonsets", None, "warning: ignoring DaemonSet-managed"),
        (pod(DAEMON), "ignore_daemonsets", MISSING, "error: missing"),
        (pod(DAEMON), "force", DENIED, "error: denied"),
        (pod(DAEMON), "force", MISSING, "remove"),
        (pod(DAEMON, "Failed"), "", None, "remove"),
        (pod("", annotations={"kubernetes.io/config.mirror": ""}), "force", None, ""),
        (pod("", "Succeeded", LOCAL), "", None, "remove"),
        (pod(volumes=LOCAL[:1]), "", None, "remove"),
        (pod(volumes=LOCAL), "", None, "error: Pods with local storage"),
        (pod(volumes=LOCAL), "delete_emptydir_data", None, "remove"),
        (pod(""), "", None, "error: Pods that declare no controller"),
        (pod(""), "force", None, "remove warning: deleting Pods that declare no controller"),
    ],
)
async def test_which_pods_are_removed(item, flag, owner_error, verdict):
    http = AsyncMock()
    http.get.side_effect = owner_error
    remove, warning, error = await drain.check_pod(http, item, DrainOptions(**{flag: True} if flag else {}))
    text = " ".join(filter(None, (remove and "remove", warning and f"warning: {warning}", error and f"error: {error}")))
    assert text.startswith(verdict) if ":" in verdict else text == verdict


@pytest.mark.parametrize(
    ("deadline", "seconds", "expected"),
    [(LONG_AGO, 1, True), (LONG_AGO, 0, False), (FAR_AHEAD, 1, False), (None, 1, False)],
)
def test_only_a_pod_long_past_its_deletion_is_overdue(deadline, seconds, expected):
    options = DrainOptions(skip_wait_for_delete_timeout=seconds)
    assert drain.is_overdue(pod(deletionTimestamp=deadline), options) is expected


class Server:
    """Refuses the first requests. Pods stay until the second `gone_at`, and are then missing or replaced."""

    wire = asyncio

    def __init__(self, *refusals, gone_at=0.0, successor=None, current=None):
        self.refusals = list(refusals)
        self.gone_at = gone_at
        self.successor = successor
        self.current = current or pod()
        self.requests = []

    async def call(self, method, path, params, body, *_):
        self.requests.append((method, path, params, body))
        if self.refusals:
            raise self.refusals.pop(0)

    async def get(self, *_):
        if elapsed() < self.gone_at:
            return self.current
        if self.successor is None:
            raise MISSING
        return self.successor


async def transcript(server, pods, **options):
    lines = []

    def say(text):
        lines.append(f"{elapsed():g} {text}")

    async for error in drain.remove(server, pods, DrainOptions(**options), say, lambda text: say(f"? {text}")):
        say(f"! {error}")
    return [*lines, f"{elapsed():g} end"]


EVICTING, WHICH = "evicting pod n/p", 'error when evicting pods/"p" -n "n"'
RETRY = f"? {WHICH} (will retry after 5s): budget"
SKIPPED = 'pod "p" has DeletionTimestamp older than 1 seconds, skipping'
LEAVING = pod(deletionTimestamp=LONG_AGO)
DELETE = {"disable_eviction": True}
REMOVALS = {
    "evicted": (Server(gone_at=2), pod(), {}, [f"0 {EVICTING}", "2 pod/p evicted", "2 end"]),
    "replaced": (Server(successor=pod(uid="new")), pod(), {}, [f"0 {EVICTING}", "0 pod/p evicted", "0 end"]),
    "missing": (Server(MISSING), pod(), {}, [f"0 {EVICTING}", "0 end"]),
    "denied": (Server(DENIED), pod(), {}, [f"0 {EVICTING}", f"0 ! {WHICH}: denied", "0 end"]),
    "budget": (Server(BUDGET), pod(), {}, [f"0 {EVICTING}", f"0 {RETRY}", f"5 {EVICTING}", "5 pod/p evicted", "5 end"]),
    "budget until the timeout": (
        Server(BUDGET),
        pod(),
        {"timeout": 3},
        [f"0 {EVICTING}", f"0 {RETRY}", f"5 {EVICTING}", f"5 ! {WHICH}: global timeout reached: 3s", "5 end"],
    ),
    "stays": (
        Server(gone_at=99),
        pod(),
        {"timeout": 3},
        [
            f"0 {EVICTING}",
            '3 ! error when waiting for pod "p" in namespace "n" to terminate: context deadline exceeded',
            "3 end",
        ],
    ),
    "terminating namespace": (
        Server(TERMINATING, MISSING),
        pod(),
        {},
        [
            f"0 {EVICTING}",
            '0 ? error when evicting pod "p" from terminating namespace "n" (will retry after 5s): leaving',
            f"5 {EVICTING}",
            "5 end",
        ],
    ),
    "leaves with it": (Server(TERMINATING, gone_at=1), LEAVING, {}, [f"0 {EVICTING}", "1 pod/p evicted", "1 end"]),
    "dry run": (Server(gone_at=99), pod(), {"dry_run": True}, [f"0 {EVICTING} (server dry run)", "0 end"]),
    "deleted": (Server(gone_at=2), pod(), DELETE, ["2 pod/p deleted", "2 end"]),
    "already deleted": (Server(MISSING), pod(), DELETE, ["0 pod/p deleted", "0 end"]),
    "deletion denied": (Server(DENIED), pod(), DELETE, ["0 ! denied", "0 end"]),
    "deletion hangs": (Server(gone_at=99), pod(), DELETE | {"timeout": 2}, ["2 ! context deadline exceeded", "2 end"]),
    "dry deletion": (Server(gone_at=99), pod(), DELETE | {"dry_run": True}, ["0 end"]),
    "overdue": (
        Server(gone_at=99, current=LEAVING),
        pod(),
        DELETE | {"skip_wait_for_delete_timeout": 1},
        [f"0 {SKIPPED}", "0 end"],
    ),
}


@pytest.mark.parametrize("case", REMOVALS)
@on_jumping_clock
async def test_what_a_drain_says_and_when(case):
    server, item, options, expected = REMOVALS[case]
    assert await transcript(server, [item], **options) == expected


@on_jumping_clock
async def test_the_requests_carry_the_options():
    server, path = Server(), "/api/v1/namespaces/n/pods/p"
    await transcript(server, [pod()], grace_period=0)
    await transcript(server, [pod()], dry_run=True, **DELETE)
    await drain.cordon(server, "a")
    await drain.cordon(server, "a", unschedulable=False, dry_run=True)
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p", "namespace": "n"}}
    assert server.requests == [
        ("POST", f"{path}/eviction", None, eviction | {"deleteOptions": {"gracePeriodSeconds": 0}}),
        ("DELETE", path, None, {"dryRun": ["All"]}),
        ("PATCH", "/api/v1/nodes/a", None, {"spec": {"unschedulable": True}}),
        ("PATCH", "/api/v1/nodes/a", {"dryRun": "All"}, {"spec": {"unschedulable": None}}),
    ]
