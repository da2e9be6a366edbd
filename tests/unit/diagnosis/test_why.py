"""Goal: `why` needs no request for each object, judges waiting by its duration, and survives any input. Method: a
control plane in this process, with a hollow node. tests/cluster/diagnosis has the causes themselves."""

import json
from datetime import datetime, timedelta
from types import SimpleNamespace
from unittest.mock import AsyncMock
from uuid import uuid4

import pytest
from click.testing import CliRunner
from knarr.cli.verbs.why import command
from knarr.client.errors import InputError
from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.diagnosis import run
from knarr.diagnosis.reader import Reader
from knarr.kits.text.wording import format_quantity, one_line

from tests.cluster.diagnosis.cases import HTTP, NOWHERE, SECRET
from tests.cluster.diagnosis.manifests import (
    WIDGETS,
    claim,
    container,
    cron_job,
    deployment,
    from_secret,
    ingress,
    item,
    job,
    mounting,
    pod,
    requesting,
    service,
)
from tests.cluster.diagnosis.steps import create, explained
from tests.support.clusters import KNARR
from tests.support.clusters import run as run_program
from tests.support.polling import eventually
from tests.unit.diagnosis import fake_api


@pytest.fixture(scope="module")
def client(knarr_cluster):
    knarr_cluster.add_nodes(1)
    return knarr_cluster.client


def paths_of(client, monkeypatch, namespace):
    """What a diagnosis of the namespace requests."""
    paths, request = [], HttpClient.request

    async def recorded(self, method, path, **options):
        if self is client.http._http:
            paths.append(path.replace(f"/{namespace}", "/NAMESPACE"))
        return await request(self, method, path, **options)

    with monkeypatch.context() as patch:
        patch.setattr(HttpClient, "request", recorded)
        client.why(namespace=namespace)
    return paths


def test_healthy_objects_and_further_pods_of_a_cause_cost_no_requests(client, monkeypatch):
    for namespace, count in (("few", 1), ("many", 30)):
        healthy = [
            each
            for name in map("web-{}".format, range(count))
            for each in (deployment(HTTP, name=name), service(name, name=name))
        ]
        create(client, namespace, *healthy, deployment(requesting(cpu="100"), name="large", replicas=2 * count))
        explained(
            client, namespace, None, "InsufficientResources", f"Deployment large; {2 * count} Pods", "92 too little"
        )
    assert paths_of(client, monkeypatch, "many") == paths_of(client, monkeypatch, "few") != []


def test_the_last_edit_comes_from_the_clusters_history(client):
    create(client, "edited", deployment(HTTP), service())
    explained(client, "edited", "service/web", "", status="healthy")
    client.patch("service/web", {"spec": {"selector": {"app": "wbe"}}}, namespace="edited")
    [finding] = explained(client, "edited", "service/web", "SelectorMismatch", "knarr undo ").findings
    assert "Service web: spec.selector.app: web -> wbe" in finding.last_edit.changes


@pytest.mark.parametrize("reason", ["MissingKey", "MissingConfigMap"])
def test_the_undo_of_a_deletion_under_a_running_pod_cures_it_and_leaves_the_rest(client, knarr_cluster, reason):
    namespace, flags = reason.lower(), ("--kubeconfig", knarr_cluster.kubeconfig)
    maps = [item("v1", "ConfigMap", name, data={"host": "db", "port": "1"}) for name in ("db", "other")]
    app = container(env=[{"name": "HOST", "valueFrom": {"configMapKeyRef": {"name": "db", "key": "host"}}}])
    create(client, namespace, *maps, deployment(app))
    explained(client, namespace, "deployment/web", "", status="healthy")
    if reason == "MissingKey":
        client.patch("configmap/db", {"data": {"host": None}}, namespace=namespace)
    else:
        assert run_program(KNARR, "delete", "configmap", "db", "other", "-n", namespace, *flags).code == 0
    [finding] = explained(client, namespace, "deployment/web", reason, "but a restart would fail").findings
    assert finding.last_edit.undo == f"knarr undo {finding.last_edit.id} configmap/db -n {namespace}"
    done = run_program(KNARR, *finding.last_edit.undo.split()[1:], "--yes", *flags)
    assert done.code == 0, done.out + done.err
    assert client.why("deployment/web", namespace=namespace).status == "healthy"
    names = [each.metadata.name for each in client.list("configmaps", namespace)]
    assert ("other" in names) == (reason == "MissingKey")


def test_no_undo_is_offered_for_a_secret_whose_values_the_history_lacks(client):
    create(client, "unencrypted", SECRET, pod(from_secret("db", "password")))
    explained(client, "unencrypted", "pod/web", "", status="healthy")
    client.delete("secret/db", namespace="unencrypted")
    [finding] = explained(client, "unencrypted", "pod/web", "MissingSecret", "Secret db was deleted").findings
    assert not finding.last_edit.undo


def test_waiting_becomes_an_error_after_a_while(client, monkeypatch):
    held = item("v1", "ConfigMap", "held", metadata={"finalizers": ["example.com/backup"]})
    create(client, "waiting", pod(schedulerName="batch"), held)
    client.delete(held, namespace="waiting")
    times = {
        "pod/web": client.get("pod/web", namespace="waiting").metadata.creationTimestamp,
        "configmap/held": client.get(held, namespace="waiting").metadata.deletionTimestamp,
    }
    for target, since in times.items():
        for seconds, status in ((29, "progressing"), (30, "unhealthy")):
            now = datetime.fromisoformat(since) + timedelta(seconds=seconds)
            monkeypatch.setattr(run, "clock", SimpleNamespace(now=lambda now=now: now))
            assert client.why(target, namespace="waiting").status == status


def test_a_failure_that_a_later_run_made_up_for_is_history(client, monkeypatch):
    monkeypatch.setattr(Reader, "log", AsyncMock(return_value=[]))  # a hollow node has no server to ask
    create(client, "cron")
    owner = client.apply(cron_job("true", "0 0 29 2 *"), namespace="cron")
    explained(client, "cron", "cronjob/work", "", "it has not run yet", status="unknown")
    reference = {
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "name": "work",
        "uid": owner.metadata.uid,
        "controller": True,
    }
    for name, code in (("run-1", "3"), ("run-2", "0")):
        made = job("") | {"metadata": {"name": name, "ownerReferences": [reference]}}
        made["spec"]["template"]["metadata"]["annotations"] = {
            "knarr.dev/exit-code": code,
            "knarr.dev/exit-after": "0.01",
        }
        client.apply(made, namespace="cron")
        if code != "0":
            explained(client, "cron", None, "ContainerExited", "code 3", "CronJob work")
    explained(client, "cron", None, "", status="healthy")
    explained(client, "cron", "cronjob/work", "", "its last run succeeded", status="healthy")


def test_events_tell_what_became_of_a_deleted_pod(client):
    create(client, "gone", pod(nodeSelector={"disk": "ssd"}))
    explained(client, "gone", "pod/web", "NodeSelectorMismatch")
    eventually(lambda: client.list("events", "gone"))
    client.delete("pod/web", namespace="gone")
    explained(client, "gone", "pod/web", "Deleted", "it no longer exists", "FailedScheduling", status="unknown")


ODD_STATUSES = [
    ("ready", "unknown"),
    ({"conditions": {"Ready": True}}, "unknown"),
    ({"conditions": [None, 3, {"type": 1, "status": "True"}, {"type": "Ready"}]}, "unknown"),
    ({"conditions": [{"type": "Paused", "status": "True"}]}, "unknown"),
    ({"conditions": [{"type": "Ready", "status": True}], "observedGeneration": "9f3"}, "healthy"),
    ({"conditions": [{"type": "Ready", "status": "True", "observedGeneration": -1}]}, "progressing"),
    ({"conditions": [{"type": "Ready", "status": "Unknown", "lastTransitionTime": "2001-01-01T00:00:00Z"}]}, "unknown"),
    (
        {"conditions": [{"type": "Ready", "status": "True"}, {"type": "Stalled", "status": "True", "message": [1]}]},
        "unhealthy",
    ),
]


def test_a_custom_resource_is_healthy_only_if_it_says_so(client):
    create(client, "odd")
    for number, (status, expected) in enumerate(ODD_STATUSES):
        _, widget = client.apply(
            [WIDGETS, item("example.com/v1", "Widget", f"w{number}", status=status)], namespace="odd"
        )
        assert client.why(widget).status == expected, status


def test_no_text_of_the_result_controls_a_terminal(client):
    attack = "\x1b]0;a\x07\x9b2J\r\u202e\nerror: forged"
    role = item("rbac.authorization.k8s.io/v1", "Role", "a\x1b[2Jb", metadata={"finalizers": ["example.com/a"]})
    condition = {"type": "Ready", "status": "False", "reason": attack, "message": attack}
    widget = item(
        "example.com/v1", "Widget", "a", status={"conditions": [condition, {"type": attack, "status": "True"}]}
    )
    create(client, "reported", WIDGETS, widget)
    create(client, "escapes", role)
    client.delete("namespace/escapes")
    diagnoses = (
        client.why(namespace="reported"),
        explained(client, None, "ns/escapes", "Finalizer", r"a\x1b[2Jb", status=""),
    )
    for diagnosis in diagnoses:
        assert all(line.isprintable() and line != "error: forged" for line in str(diagnosis).split("\n"))
        assert "\\u001b" not in json.dumps(diagnosis.to_dict())


async def test_the_asynchronous_client_has_the_same_result(knarr_cluster, client):
    async with knarr_cluster.connect() as other:
        assert await other.why("node", "node-1") == client.why("node/node-1")
        with pytest.raises(InputError, match="not a valid name"):
            await other.why("pod/..")


@pytest.mark.parametrize(
    "arguments", [["web"], ["pod/"], ["pod/a", "pod/b"], ["pod", "a", "b"], ["pod/a", "-A"], ["-o", "yaml"], ["--wide"]]
)
def test_an_invalid_command_line_is_rejected(arguments):
    assert CliRunner().invoke(command, [*arguments, "--kubeconfig", "/nowhere"]).exit_code == 2


def test_a_long_text_keeps_both_ends():
    text = one_line("pull: " + "x" * 5000 + ": not found\n")
    assert len(text) < 700 and text.startswith("pull: ") and text.endswith(": not found")


@pytest.mark.parametrize(
    ("resource", "value", "text"),
    [
        ("cpu", 5_000_000, "5000"),
        ("cpu", 1500, "1500m"),
        ("memory", 2 << 30, "2Gi"),
        ("memory", 10**9, "953.7Mi"),
        ("pods", 2048, "2048"),
    ],
)
def test_amounts_are_written_like_requests(resource, value, text):
    assert format_quantity(resource, value) == text


def test_a_port_that_nothing_vouches_for_is_a_warning(client):
    create(client, "unverified", pod(), service(), pod(HTTP, "other"), service("other", 80, "other"))
    explained(client, "unverified", "svc/web", "UnverifiedPort", "no probe and no declared port", status="healthy")
    explained(client, "unverified", "svc/other", "PortMismatch", "port 80, which no pod declares", status="unknown")


def test_the_past_advises_no_connection(client, knarr_cluster):
    create(client, "earlier", pod(), service())
    explained(client, "earlier", "svc/web", "UnverifiedPort", "add --connect", status="healthy")
    words = ["svc/web", "-n", "earlier", "--at", "0s", "--kubeconfig", str(knarr_cluster.kubeconfig)]
    output = CliRunner().invoke(command, words).output
    assert "give the pods a readinessProbe" in output and "--connect" not in output


def test_an_ingress_with_a_ready_endpoint_is_not_broken(client):
    waiting = pod(HTTP, "new", {"labels": {"app": "web"}}, **NOWHERE)
    create(client, "routes", pod(HTTP), waiting, service(), ingress("web"))
    explained(client, "routes", "ing/web", "NodeSelectorMismatch NoAddress", "knarr ingress enable", status="unknown")
    address = {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}
    client.patch("ing/web", address, namespace="routes", subresource="status")
    explained(client, "routes", "ing/web", "NodeSelectorMismatch", "has 1 warning", status="healthy")
    explained(client, "routes", None, "NodeSelectorMismatch")
    client.delete("pod/web", namespace="routes")
    explained(client, "routes", "ing/web", "NodeSelectorMismatch", "not all of its routes work")


def test_without_a_nodes_report_the_time_of_a_write_shows_stale_variables(client):
    create(client, "stale", SECRET, pod(from_secret("db", "password")))
    explained(client, "stale", "pod/web", "", status="healthy")

    def change():  # until the second of the start has passed
        client.patch("secret/db", {"stringData": {"password": uuid4().hex}}, namespace="stale")
        return client.why("pod/web", namespace="stale").findings

    eventually(change)
    explained(client, "stale", None, "StaleSecret", "may still have", "affects:  Pod web", status="healthy")


def test_a_shared_local_claim_gets_the_mode_that_works(client):
    shared = claim("local-path")
    shared["spec"]["accessModes"] = ["ReadWriteMany"]
    create(client, "shared", shared, pod(**mounting({"persistentVolumeClaim": {"claimName": "data"}})))
    explained(client, "shared", "pvc/data", "ClaimUnbound", "again with ReadWriteOnce", "csi.md")


def test_a_claim_that_waits_for_a_down_node_after_a_restore_names_it(client):
    annotations = {"knarr.dev/volume-report-request": "group 1"}
    node = client.create(item("v1", "Node", "down", metadata={"annotations": annotations}))
    try:
        scheduled = claim("local-path")
        scheduled["metadata"]["annotations"] = {"volume.kubernetes.io/selected-node": "down"}
        create(client, "awaiting", scheduled)
        explained(client, "awaiting", "pvc/data", "WaitingForNodes", "start that host", "knarr host remove down")
    finally:
        client.delete(node)


def test_a_claim_that_waits_beside_its_earlier_directory_gets_both_cures(client):
    annotations = {"knarr.dev/volumes": "/v", "unconfirmed.knarr.dev/pvc-old": "forgotten/data"}
    node = client.create(item("v1", "Node", "restored", metadata={"annotations": annotations}))
    try:
        scheduled = claim("local-path")
        scheduled["metadata"]["annotations"] = {"volume.kubernetes.io/selected-node": "restored"}
        create(client, "forgotten", scheduled)
        cures = "restore data -n forgotten --from pvc-old", "discard pvc-old"
        explained(client, "forgotten", "pvc/data", "EarlierVolumeFound", "node restored", *cures)
        assert "ForgottenVolume" in [each.reason for each in client.why("node/restored").findings]
    finally:
        client.delete(node)


@pytest.mark.parametrize(
    ("annotation", "hint"), [("knarr.dev/volumes", "knarr host remove lost"), ("other", "knarr delete node lost")]
)
def test_the_hint_for_a_lost_host_revokes_its_credentials(client, annotation, hint):
    node = client.create(item("v1", "Node", "lost", metadata={"annotations": {annotation: "/volumes"}}))
    try:
        assert hint in client.why("node/lost").findings[0].hint
    finally:
        client.delete(node)


@pytest.mark.parametrize(
    ("status", "hint"),
    [
        ({"startTime": fake_api.TIME}, "the node was removed, so the cluster deletes its pods within two minutes"),
        ({"conditions": [{"type": "PodScheduled", "status": "True"}]}, "the node was removed"),
        ({}, "correct spec.nodeName"),
    ],
)
def test_a_removed_node_is_not_taken_for_a_misspelt_one(status, hint):
    orphan = fake_api.pod(nodeName="gone") | {"status": {"phase": "Pending", **status}}
    (finding,) = fake_api.FakeApi([orphan]).why(PODS, "p").findings
    assert finding.reason == "MissingNode"
    assert finding.hint.startswith(hint)
