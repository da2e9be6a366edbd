"""Goal: audit events equal those of kube-apiserver, no request escapes them, and a failing webhook harms nobody.
Method: the requests of audited.py, whose events were recorded from a real one; then what only knarr has."""

import functools
import json
import threading
from contextlib import closing, contextmanager
from typing import NamedTuple

import pytest
from knarr.apiserver import ApiServer, Options
from knarr.apiserver.audit import AuditOptions, backend
from knarr.apiserver.audit.log_file import LogFile
from knarr.apiserver.audit.webhook import Webhook
from knarr.apiserver.http import Response, Route, User
from knarr.client.audit_files import read_policy, read_webhook
from knarr.testing import cluster as testing

from tests.api import audited
from tests.support.audit_receiver import receiving
from tests.support.polling import DEADLINE_SECONDS, eventually


class Served(NamedTuple):
    cluster: testing.Cluster
    server: ApiServer
    send: audited.Sender


@contextmanager
def serving(directory, audit):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(testing, "Options", functools.partial(Options, audit=audit))
        cluster = testing.Cluster(directory, controllers=()).start()
    try:
        yield Served(cluster, cluster._server, audited.Sender(cluster._server.port, directory / "pki"))
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def log(tmp_path_factory):
    return tmp_path_factory.mktemp("audit") / "audit.log"


@pytest.fixture(scope="module")
def served(log):
    with serving(log.parent / "data", AuditOptions(read_policy(str(audited.POLICY)), LogFile(log, 1 << 30))) as made:
        yield made


def completed(log, text):
    """The last event of the first request whose events contain this text."""

    def find():
        lines = log.read_text().split("\n")[:-1] if log.exists() else []
        return [json.loads(line) for line in lines if text in line and '"stage":"ResponseComplete"' in line]

    return eventually(find)[0]


def test_events_equal_those_of_kube_apiserver(served, log, tmp_path):
    names = audited.send_all(served.server.port, served.send.pki, served.cluster.kubeconfig, tmp_path)
    found, expected = audited.events_of(log, names), {name: [] for name in names}
    for event in map(json.loads, audited.RECORDING.read_text().splitlines()):
        expected[event["auditID"]].append(event)
    for name in names:
        assert found[name] == expected[name], name


def test_requests_from_within_the_server_are_audited(served, log):
    space = served.send.namespace("inside")
    served.cluster.add_nodes(1)
    served.send.create(
        f"{space}/pods",
        audited.pod("scheduled", schedulerName="default-scheduler", tolerations=[{"operator": "Exists"}]),
    )
    event = completed(log, f'"requestURI":"{space}/pods/scheduled/binding"')
    assert (event["user"]["username"], event["responseStatus"]["code"]) == ("system:kube-scheduler", 201)
    assert 'ClusterRole "system:kube-scheduler"' in event["annotations"]["authorization.k8s.io/reason"]
    served.send.create(
        f"{space}/pods", audited.pod("stuck", schedulerName="default-scheduler", nodeSelector={"a": "b"})
    )
    assert completed(log, f'"requestURI":"{space}/pods/stuck/status"')["user"]["username"] == "system:kube-scheduler"
    served.server.machinery.handle("inner", "delete", "", "v1", "secrets", "inside", "none")
    assert completed(log, '"username":"inner"')["responseStatus"]["reason"] == "NotFound"


def test_the_responses_of_knarrs_own_routes_are_never_recorded(served, log):
    assert "settings" in served.send("own", "full", "POST", "/knarr/v1/join", {"settingsOnly": True})
    assert not {"requestObject", "responseObject"} & set(completed(log, '"auditID":"own"'))


def test_another_spelling_of_a_path_matches_the_same_rule(served, log):
    served.send("spelled", "matched", "GET", "//knarr/v1/%61udit/")
    assert completed(log, '"auditID":"spelled"')["level"] == "Request"


def test_a_log_search_is_audited_as_the_log_that_it_reads(tmp_path):
    rules = [
        {"level": "None", "namespaces": ["quiet"]},
        {"level": "Metadata", "resources": [{"resources": ["pods/log"]}]},
        {"level": "Request", "nonResourceURLs": ["/knarr/v1/logs"]},
        {"level": "None"},
    ]
    log, root = tmp_path / "audit.log", User("root", groups=("system:masters",))
    with serving(tmp_path / "data", AuditOptions(json.dumps({"rules": rules}), LogFile(log, 1 << 30))) as made:
        for user, query in ((root, "namespace=quiet"), (root, "namespace=a&pod=p"), (User("u"), "system=true&node=n")):
            made.server.gateway.call(user, "GET", f"/knarr/v1/logs?{query}")
        for text, level, decision, reference in (
            ("pod=p", "Metadata", "allow", {"resource": "pods", "namespace": "a", "name": "p"}),
            ("node=n", "Request", "forbid", {"resource": "nodes", "name": "n"}),
        ):
            event = completed(log, text)
            assert event["objectRef"] == reference | {"apiVersion": "v1", "subresource": "log"}
            assert (event["level"], event["annotations"]["authorization.k8s.io/decision"]) == (level, decision)
        assert "quiet" not in log.read_text()


def test_a_request_whose_client_leaves_is_audited(served, log):
    arrived, release = threading.Event(), threading.Event()

    def slow(_server, _request):
        arrived.set()
        release.wait(DEADLINE_SECONDS)
        return Response(200, b"{}")

    served.server.add_route(Route("GET", "/slow", slow))
    with closing(served.send.connect("metadata")) as connection:
        connection.request("GET", "/slow")
        assert arrived.wait(DEADLINE_SECONDS)
    try:
        assert completed(log, '"requestURI":"/slow"')["responseStatus"]["code"] == 504
    finally:
        release.set()


def test_a_watch_is_complete_when_it_ends(served, log):
    with closing(served.send.connect("metadata")) as connection:
        connection.request("GET", "/api/v1/namespaces?watch=true", headers={"audit-id": "open"})
        with closing(connection.getresponse()):
            served.send("later", "metadata", "GET", "/version")
            completed(log, '"auditID":"later"')
            assert '"auditID":"open","stage":"ResponseComplete"' not in log.read_text()
    completed(log, '"auditID":"open"')


def test_a_failing_webhook_delays_events_and_counts_those_that_do_not_fit(tmp_path, monkeypatch):
    monkeypatch.setattr(backend, "QUEUE_BYTES_MAX", 4000)
    monkeypatch.setattr(Webhook, "linger_seconds", 0)
    policy = json.dumps({"omitStages": ["RequestReceived"], "rules": [{"level": "Request", "users": ["full"]}]})
    with (
        receiving(tmp_path) as receiver,
        serving(tmp_path / "data", AuditOptions(policy, None, read_webhook(str(receiver.kubeconfig)))) as made,
    ):
        [webhook] = made.server.audit_backends
        receiver.code = 307
        made.send("first", "full", "GET", "/version")
        eventually(lambda: webhook.status()["error"] == "the response has the status code 307")
        large = audited.named("large", data={"k": "v" * 3000})
        made.send("large", "full", "POST", "/api/v1/namespaces/default/configmaps", large)
        for number in range(10):
            assert "major" in made.send(str(number), "full", "GET", "/version")
        status = webhook.status()
        assert status["events"] == 12 and status["lost"] > 0 and status["waitingBytes"] <= 4000
        metrics = made.server.gateway.call(User("root", groups=("system:masters",)), "GET", "/metrics")[2].decode()
        assert f'apiserver_audit_error_total{{plugin="webhook"}} {status["lost"]}\n' in metrics

        receiver.code = 200
        eventually(lambda: len(receiver.events) == 13 - status["lost"] and not webhook.status()["error"])
        [gap] = (each for each in receiver.events if each["verb"] == "lose")
        assert gap["annotations"] == {"knarr.dev/lost-events": str(status["lost"])}
        first, large, *_ = (each for each in receiver.events if each is not gap)
        assert first["auditID"] == "first"
        assert "requestObject" not in large and large["annotations"]["audit.k8s.io/truncated"] == "true"

        receiver.code = 400
        made.send("rejected", "full", "GET", "/version")
        eventually(lambda: webhook.status()["lost"] == status["lost"] + 1)
