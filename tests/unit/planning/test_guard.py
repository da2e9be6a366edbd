"""Goal: nothing that passes the guard can change the real cluster, and a refusal of a dry run counts only if it says
something about the change. Method: tables of requests and of errors, with a wire that records."""

import pytest
from knarr.client.errors import BadRequest, Conflict, Forbidden, Invalid, NotFound, TooManyRequests
from knarr.client.wire import finish
from knarr.planning import PlanError
from knarr.planning.dry_runs import DryRuns
from knarr.planning.guard import ReadOnly, Target, parse_path

from tests.support.memory_api import MemoryApi

POD = "/api/v1/namespaces/n/pods/p"
DRY = {"dryRun": ["All"]}


class Recording:
    async def do(self, method, /, *arguments, **options):
        return arguments


def request():
    """The guard tells the transport's methods by their names."""


def socket():
    """Exec and port-forward use this one."""


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/api/v1/nodes", ("", "v1", "", "nodes", "", "")),
        ("/api/v1/namespaces/n", ("", "v1", "", "namespaces", "n", "")),
        ("/api/v1/namespaces/n/finalize", ("", "v1", "", "namespaces", "n", "finalize")),
        (f"{POD}/proxy/a/b?c=/d", ("", "v1", "n", "pods", "p", "proxy/a/b")),
        ("/apis/a.io/v2/namespaces/n/roles/a%3Ab", ("a.io", "v2", "n", "roles", "a:b", "")),
        ("/apis/apps/v1", None),
        ("/version", None),
    ],
)
def test_what_a_path_names(path, expected):
    assert parse_path(path) == expected


@pytest.mark.parametrize(
    ("sent", "passed"),
    [
        (("GET", POD), ("GET", POD, None)),
        (("PUT", f"{POD}?fieldManager=m", b"{}"), ("PUT", f"{POD}?fieldManager=m&dryRun=All", b"{}")),
        (("PATCH", f"{POD}/status", {}), ("PATCH", f"{POD}/status?dryRun=All", {})),
        (("DELETE", POD, None), ("DELETE", f"{POD}?dryRun=All", DRY)),
        (("DELETE", POD, b'{"a": 1, "dryRun": []}'), ("DELETE", f"{POD}?dryRun=All", {"a": 1} | DRY)),
        (("POST", f"{POD}/eviction", {}), ("POST", f"{POD}/eviction?dryRun=All", {"deleteOptions": DRY})),
    ],
)
def test_each_write_becomes_a_dry_run(sent, passed):
    assert finish(ReadOnly(Recording()).do(request, *sent)) == passed


@pytest.mark.parametrize(
    ("method", "path"),
    [(request, f"{POD}/proxy/x"), (request, "/knarr/v1/members"), (request, f"{POD}?dryRun="), (socket, f"{POD}/exec")],
)
def test_what_has_no_dry_run_is_not_sent(method, path):
    with pytest.raises(PlanError):
        finish(ReadOnly(Recording()).do(method, "POST", path, {}))


def refusing(error):
    api = MemoryApi()
    api.failures[".*"] = error
    return api


def target(plural, namespace="n", name="x", subresource=""):
    return Target("", "v1", namespace, plural, name, subresource)


NO_RIGHT = Forbidden(403, "", 'pods is forbidden: User "u" cannot create resource "pods" in API group ""')
QUOTA = Forbidden(403, "", 'pods "x" is forbidden: exceeded quota: q')
WEBHOOK = Forbidden(403, "", 'admission webhook "w" denied the request')
NEW_NAMESPACE = target("namespaces", "", "n")
REFUSALS = {
    "quota": (QUOTA, target("pods"), None, True),
    "quota, after a change of it": (QUOTA, target("pods"), target("resourcequotas"), False),
    "quota, after a change elsewhere": (QUOTA, target("pods"), target("resourcequotas", "m"), True),
    "webhook, after a change of the quota": (WEBHOOK, target("pods"), target("resourcequotas"), True),
    "no right": (NO_RIGHT, target("pods"), None, False),
    "side effects": (
        BadRequest(400, "", 'admission webhook "w" does not support dry run'),
        target("pods"),
        None,
        False,
    ),
    "no namespace": (NotFound(404, "", ""), target("pods"), None, True),
    "new namespace": (NotFound(404, "", ""), target("pods"), NEW_NAMESPACE, False),
    "invalid": (Invalid(422, "", ""), target("pods"), NEW_NAMESPACE, True),
    "a port that may be free now": (Invalid(422, "", ""), target("services"), target("services", "m"), False),
    "conflict": (Conflict(409, "", ""), target("pods"), NEW_NAMESPACE, True),
    "budget": (TooManyRequests(429, "", ""), target("pods", subresource="eviction"), None, False),
}


@pytest.mark.parametrize("case", REFUSALS)
def test_which_refusals_count(case):
    error, written, earlier, counts = REFUSALS[case]
    dry_runs = DryRuns(refusing(error))
    if earlier:
        dry_runs.note(earlier, is_deletion=False)
    if counts:
        with pytest.raises(type(error)):
            dry_runs.send("POST", POD, written, {}, "")
    else:
        assert dry_runs.send("POST", POD, written, {}, "") is None


@pytest.mark.parametrize(("error", "verdict"), [(QUOTA, {}), (NO_RIGHT, {}), (WEBHOOK, {"refusal": WEBHOOK.message})])
def test_the_real_quota_does_not_refuse_a_controllers_pod(error, verdict):
    assert DryRuns(refusing(error)).admit({"metadata": {"namespace": "n"}}) == verdict
