"""Goal: the history's routes answer as docs/reference/history-api.md says, and open no hole. Method: a server in this
process, with the real core, RBAC and audit log. Each test has a namespace of its own."""

import base64
import json

import pytest
from knarr.apiserver.audit import AuditOptions
from knarr.apiserver.audit.log_file import LogFile
from knarr.apiserver.bootstrap import policy
from knarr.apiserver.history.options import EXPORT_PATH, PATH
from knarr.apiserver.http import User
from knarr.conventions.tenants import TENANT_OPTIONS

from tests.support.history_server import ADMIN, history_server
from tests.support.polling import eventually

ALICE, BOB, CAROL = (User(name, groups=("system:authenticated",)) for name in ("alice", "bob", "carol"))
RBAC = "/apis/rbac.authorization.k8s.io/v1"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
WORD = base64.b64encode(b"a password").decode()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("history")


@pytest.fixture(scope="module")
def api(folder):
    rules = [{"level": "Metadata", "verbs": ["get"], "resources": [{"resources": ["secrets"]}]}]
    text = json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules})
    audit = AuditOptions(text, LogFile(folder / "audit.log", 1 << 30))
    with history_server(folder, audit=audit, encrypt_new=True) as made:
        yield made


def namespace(api, name: str, owner: User | None = None, *roles: str) -> str:
    """Create a namespace, and bind ClusterRoles in it. Returns its path."""
    api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    for role in roles:
        binding = {"roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "User", "name": owner.name}]}
        api.ok("POST", f"{RBAC}/namespaces/{name}/rolebindings", binding | {"metadata": {"name": role}})
    return f"/api/v1/namespaces/{name}"


def create(api, path: str, name: str, data: dict, user: User = ADMIN, **metadata) -> str:
    """Returns the revision."""
    created = api.ok("POST", path, {"metadata": {"name": name, **metadata}, "data": data}, user)
    return created["metadata"]["resourceVersion"]


def names(changes) -> list[str]:
    return [each["name"] for each in changes]


def test_the_changes_of_an_object_and_its_past(api):
    maps = f"{namespace(api, 'life')}/configmaps"
    first = create(api, maps, "a", {"k": "1"})
    api.ok("PATCH", f"{maps}/a", {"data": {"k": "2"}}, **{"kubectl-command": "knarr patch", "user-agent": "test"})
    api.ok("DELETE", f"{maps}/a")
    deleted, patched, created = api.changes(resource="configmaps", namespace="life", name="a")
    assert (created["before"], created["revision"], deleted["after"]) == (None, int(first), None)
    assert (patched["before"]["data"], patched["after"]["data"]) == ({"k": "1"}, {"k": "2"})
    described = [patched[key] for key in ("user", "program", "command", "verb", "class", "operation", "resource")]
    assert described == ["admin", "test", "knarr patch", "patch", "edit", "update", "configmaps"]
    page = api.page(resource="configmaps", namespace="life", limit="2")
    assert api.changes(resource="configmaps", namespace="life", before=page["next"]) == [created]

    assert api.ok("GET", f"{PATH}/at/{first}{maps}/a")["data"] == {"k": "1"}
    assert api.ok("GET", f"{PATH}/at/{patched['revision']}{maps}")["items"][0]["data"] == {"k": "2"}
    assert api.ok("GET", f"{PATH}/at/{first}{maps}", accept=TABLE)["rows"][0]["cells"][0] == "a"
    assert api.call("GET", f"{PATH}/at/{deleted['revision']}{maps}/a")[0] == 404
    assert api.ok("GET", f"{PATH}/at/{deleted['time']}/api/v1/namespaces/life")["metadata"]["name"] == "life"


@pytest.mark.parametrize("path", ["/version", "/apis", "/api/v1", "/apis/apps/v1"])
def test_discovery_in_the_past_is_todays(api, path):
    assert api.ok("GET", f"{PATH}/at/1{path}", user=ALICE) == api.ok("GET", path)


@pytest.mark.parametrize(
    ("request_line", "code", "message"),
    [
        ("GET /at/2001-01-01T00:00:00Z/api/v1/pods", 400, "the history begins at"),
        ("GET /at/2999-01-01T00:00:00Z/api/v1/pods", 400, "in the future"),
        ("GET /at/999999999/api/v1/pods", 400, "in the future"),
        ("GET /at/yesterday/api/v1/pods", 400, "must be a time"),
        ("GET /at/50/api/v1/pods?watch=1", 400, "cannot be watched"),
        ("GET /at/50/api/v1/pods?labelSelector=%3D%3D%3D", 400, ""),
        ("GET /at/50/apis/metrics.k8s.io/v1beta1/nodes", 400, "are not stored"),
        ("GET /at/50/apis/example.com/v1/boats", 404, "could not find"),
        ("GET /at/50/metrics", 404, "could not find"),
        ("DELETE /at/50/api/v1/namespaces/default", 405, "the past cannot be changed"),
        ("GET ?labelSelector=%3D%3D%3D", 400, ""),
        ("DELETE ?resource=configmaps", 400, "must name the object"),
        ("DELETE ?resource=configmap&namespace=default&name=a", 404, "has nothing about configmap 'a'"),
        ("DELETE ?resource=namespaces&name=default&dryRun=All", 400, "dryRun is not supported"),
        ("GET /pieces?cluster=another&upto=9", 409, "another group"),
    ],
)
def test_refusals(api, request_line, code, message):
    method, path = request_line.split()
    found, status = api.call(method, PATH + path)
    assert found == code and message in status["message"], status


def test_only_the_role_admin_includes_the_history():
    (role,) = (each for each in policy.objects() if each["metadata"]["name"] == "knarr:history-reader")
    aggregated = [label.rpartition("-")[2] for label in role["metadata"]["labels"] if "aggregate-to" in label]
    assert aggregated == ["admin"]


def test_reading_needs_both_rights(api):
    viewed = namespace(api, "viewed", BOB, "system:aggregate-to-view")
    both = namespace(api, "both", BOB, "system:aggregate-to-view", "knarr:history-reader")
    for path in (viewed, both):
        create(api, f"{path}/configmaps", "map", {})
        revision = create(api, f"{path}/secrets", "secret", {"k": WORD})
    assert [(each["namespace"], each["name"]) for each in api.changes(BOB, secrets="true")] == [
        ("both", "map"),
        ("", "both"),
    ]
    entry = api.changes(resource="secrets", namespace="both")[0]["entry"]
    assert api.page(BOB, entry=entry)["hidden"]
    assert api.call("GET", f"{PATH}/at/{revision}{both}/configmaps", user=BOB)[0] == 200
    past = (f"{both}/secrets", f"{viewed}/configmaps", "/api/v1/configmaps", "/api/v1/namespaces")
    for path in (f"{PATH}?namespace=viewed", f"{PATH}/status", *(f"{PATH}/at/{revision}{each}" for each in past)):
        assert api.call("GET", path, user=BOB)[0] == 403, path


def test_the_next_owner_sees_nothing_of_the_last(api):
    path = namespace(api, "reused")
    earlier = create(api, f"{path}/configmaps", "theirs", {})
    entry = api.changes(namespace="reused")[0]["entry"]
    api.ok("DELETE", f"{path}/configmaps/theirs")
    api.ok("PUT", f"{path}/finalize", api.ok("DELETE", path) | {"spec": {"finalizers": []}})
    namespace(api, "reused", ALICE, "cluster-admin")
    now = create(api, f"{path}/configmaps", "mine", {}, ALICE)
    page = api.page(ALICE, include="all")
    assert (names(page["changes"]), page["next"]) == (["mine", "cluster-admin", "reused"], 0)
    page = api.page(ALICE, entry=entry, name="theirs", resource="configmaps", namespace="reused")
    assert (page["changes"], page["next"], page["hidden"]) == ([], 0, False)
    code, status = api.call("GET", f"{PATH}/at/{earlier}{path}/configmaps", user=ALICE)
    assert code == 400 and "the namespace reused was created later" in status["message"]
    assert "theirs" in names(api.changes(namespace="reused"))
    # All rights in a namespace give none outside it.
    assert api.call("GET", f"{PATH}/at/{now}{path}/nodes", user=ALICE)[0] == 404
    assert api.call("DELETE", f"{PATH}?resource=configmaps&namespace=reused&name=mine", user=ALICE)[0] == 403
    assert api.call("GET", f"{EXPORT_PATH}?upto={now}", user=ALICE)[0] == 403


def hand_over(api, path: str, **people: list[str]) -> None:
    api.ok("PATCH", path, {"metadata": {"annotations": {TENANT_OPTIONS: json.dumps(people)}}})


def secrets_seen(api, user: User, name: str) -> list[str]:
    """The same with and without a namespace in the request."""
    found = api.changes(user, resource="secrets", namespace=name, secrets="true")
    assert found == [
        each for each in api.changes(user, resource="secrets", secrets="true") if each["namespace"] == name
    ]
    return names(found)


def test_a_tenant_sees_nothing_from_before_the_handover(api):
    path = namespace(api, "handed", CAROL, "cluster-admin")
    earlier = create(api, f"{path}/secrets", "owners", {"k": WORD})
    api.ok("DELETE", f"{path}/secrets/owners", **{"kubectl-session": "cleaning"})
    entry = api.changes(namespace="handed")[0]["entry"]
    hand_over(api, path, users=["carol"])
    later = create(api, f"{path}/secrets", "teams", {})
    api.ok("PATCH", path, {"metadata": {"labels": {"later": "edit"}}})
    assert secrets_seen(api, CAROL, "handed") == ["teams"]
    page = api.page(CAROL, entry=entry)
    assert (page["changes"], page["hidden"]) == ([], False)
    code, status = api.call("GET", f"{PATH}/at/{earlier}{path}/secrets", user=CAROL)
    assert code == 400 and "the namespace handed was handed over later" in status["message"]
    assert api.call("GET", f"{PATH}/at/{later}{path}/secrets", user=CAROL)[0] == 200
    assert secrets_seen(api, ADMIN, "handed") == ["teams", "owners", "owners"]


def test_each_tenant_has_its_own_start_and_others_have_the_latest(api):
    member = User("dan", groups=("devs", "system:authenticated"))
    account = User("system:serviceaccount:shared:default", groups=("system:authenticated",))
    path = namespace(api, "shared")
    subjects = [{"kind": "User", "name": each.name} for each in (CAROL, member, account)]
    binding = {"metadata": {"name": "all"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}}
    api.ok("POST", f"{RBAC}/namespaces/shared/rolebindings", binding | {"subjects": subjects})
    create(api, f"{path}/secrets", "owners", {})
    hand_over(api, path, users=["carol", account.name])
    create(api, f"{path}/secrets", "first", {})
    hand_over(api, path, users=["carol", account.name], groups=["devs"])
    create(api, f"{path}/secrets", "second", {})
    assert secrets_seen(api, CAROL, "shared") == ["second", "first"]
    assert secrets_seen(api, member, "shared") == secrets_seen(api, account, "shared") == ["second"]

    hand_over(api, path)
    create(api, f"{path}/secrets", "between", {})
    assert secrets_seen(api, account, "shared") == ["between", "second"]
    hand_over(api, path, users=["carol"])
    assert secrets_seen(api, CAROL, "shared") == []


@pytest.mark.parametrize("loss", ["erased", "unmarked"])
def test_the_limit_outlasts_the_record_of_the_handover(api, loss):
    path = namespace(api, f"limit-{loss}", CAROL, "cluster-admin")
    create(api, f"{path}/secrets", "owners", {})
    hand_over(api, path, users=["carol"])
    if loss == "erased":
        api.ok("DELETE", f"{PATH}?resource=namespaces&name=limit-erased")
    else:
        api.ok("PATCH", path, {"metadata": {"annotations": None}})
    create(api, f"{path}/secrets", "teams", {})
    assert secrets_seen(api, CAROL, f"limit-{loss}") == ["teams"]


def test_values_of_secrets_are_shown_only_on_an_audited_request(api, folder):
    secrets = f"{namespace(api, 'vault')}/secrets"
    create(api, secrets, "s", {"k": WORD}, annotations={"kubectl.kubernetes.io/last-applied-configuration": WORD})
    revision = api.ok("PATCH", f"{secrets}/s", {"data": {"k": "AAAA"}})["metadata"]["resourceVersion"]
    hidden = api.changes(namespace="vault", resource="secrets")
    assert hidden[0]["after"]["data"] == {"k": "(hidden, changed)"} and WORD not in json.dumps(hidden)
    metadata = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
    for accept in ("application/json", "application/yaml", "application/vnd.kubernetes.protobuf", TABLE, metadata):
        for rest in ("", "/s", "?includeObject=Object"):
            answer = api.ok("GET", f"{PATH}/at/{int(revision) - 1}{secrets}{rest}", accept=accept)
            assert "(hidden)" in str(answer) and WORD not in str(answer)

    assert api.changes(namespace="vault", resource="secrets", secrets="true")[0]["before"]["data"] == {"k": WORD}

    def audited():
        lines = (folder / "audit.log").read_text().splitlines(keepends=True)
        return [json.loads(line) for line in lines if "vault" in line and line.endswith("\n")]

    event = eventually(audited)[0]
    assert (event["objectRef"]["resource"], event["objectRef"]["namespace"]) == ("secrets", "vault")
    assert event["requestURI"].endswith("secrets=true")


def test_erasing_leaves_only_a_note(api):
    maps = f"{namespace(api, 'erased')}/configmaps"
    revision = create(api, maps, "a", {"k": "a mistake"})
    create(api, maps, "b", {})
    api.ok("PATCH", f"{maps}/a", {"data": {"k": "fine"}})
    api.ok("DELETE", f"{PATH}?resource=configmaps&namespace=erased&name=a")
    found = api.changes(resource="configmaps", namespace="erased", include="all")
    assert [(each["name"], each["operation"], each["user"]) for each in found] == [
        ("a", "erase", "admin"),
        ("b", "create", "admin"),
    ]
    assert "a mistake" not in json.dumps([found, api.ok("GET", f"{PATH}/at/{revision}{maps}")])


def test_metrics(api):
    text = api.ok("GET", "/metrics").decode()
    assert "\nknarr_history_gaps 0\n" in text and "\nknarr_history_writable 1\n" in text
