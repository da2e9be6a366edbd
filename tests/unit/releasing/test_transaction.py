"""Goal: a release either works, or is refused or taken back as a whole. Method: releases of manifests through the SDK
and the command, on a control plane in this process whose hollow pods exit when they are told to."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from knarr.client.errors import InputError, Invalid
from knarr.codec import yaml_dump
from knarr.kubectl.main import main
from knarr.releasing import ReleaseFailed, ReleaseUnverified
from knarr.releasing.switching import Switching
from knarr.sdk.client import Client
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster

from tests.support import plans
from tests.support.plans import Object, service
from tests.support.polling import eventually
from tests.unit.releasing import atomic
from tests.unit.releasing.atomic import claim, database, exiting, image_of, ingress, job, settings, web

cluster = atomic.cluster
client = atomic.client


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.releasing.symptoms._PATIENCE_SECONDS", 0)


def release(client: SyncClient, *objects: Object, **options: Any) -> Any:
    return client.apply(list(objects), atomic=True, **{"watch": 0, "timeout": 120} | options)


def failure_of(client: SyncClient, *objects: Object, **options: Any) -> ReleaseFailed:
    with pytest.raises(ReleaseFailed) as caught:
        release(client, *objects, **options)
    return caught.value


def crash(client: SyncClient, *objects: Object, **options: Any) -> ReleaseFailed:
    """The watch ends at the crash."""
    return failure_of(client, *objects, watch=100, **options)


def unknowns_of(client: SyncClient, *objects: Object) -> list[str]:
    with pytest.raises(ReleaseUnverified) as caught:
        release(client, *objects)
    assert len(caught.value.objects) == len(objects)
    return [f"{each.type}: {each.message}" for each in caught.value.unknowns]


def names(client: SyncClient, kind: str) -> list[str]:
    return sorted(each.metadata.name for each in client.list(kind))


def last_writes(client: SyncClient) -> list[str]:
    return [each.typed_name for each in client.history().entries[0].changes]


def test_a_good_release_is_one_entry_with_databases_first_and_routes_last(client: SyncClient) -> None:
    data = claim(client, "data")
    release(client, data, database(1), web(1), service("web"), settings(1))
    changed = service("web", sessionAffinity="ClientIP")
    results = release(client, changed, web(2, "api"), web(2), job("migrate", 0), database(2), settings(2), data)
    assert [each.kind for each in results][:2] == ["Service", "Deployment"]
    assert last_writes(client) == [
        "configmap/settings",
        "deployment.apps/api",
        "deployment.apps/db",
        "job.batch/migrate",
        "deployment.apps/web",
        "service/web",
    ]
    assert client.get("deployment/web").status.updatedReplicas == 1
    assert names(client, "leases") == []


def test_an_unchanged_release_does_not_watch_or_write(client: SyncClient) -> None:
    release(client, web(1), settings(1))
    before = client.history().entries[0].id
    release(client, web(1), settings(1), watch=10**6)
    assert client.history().entries[0].id == before


def test_a_crash_takes_back_all_objects_and_keeps_new_claims(client: SyncClient) -> None:
    secret = plans.core("Secret", "login", stringData={"password": "one"})
    release(client, web(1), web(1, "worker"), service("web"), settings(1), secret)
    changed = [settings(2), secret | {"stringData": {"password": "two"}}, service("web", sessionAffinity="ClientIP")]
    new = [service("worker"), claim(client, "new")]
    failure = crash(client, exiting(web(2), after=1), web(2, "worker"), *changed, *new)
    assert (failure.state, failure.entry) == ("taken-back", client.history().entries[0].command.split()[2])
    assert f"stays: PersistentVolumeClaim {client.namespace}/new" in failure.message
    assert [image_of(client), image_of(client, "deployment/worker")] == ["app:1", "app:1"]
    assert client.get("configmap/settings").data.version == "1"
    assert client.get("secret/login").data.password == "b25l"
    assert client.get("service/web").spec.sessionAffinity == "None"
    assert [names(client, each) for each in ("services", "pvc", "leases")] == [["web"], ["new"], []]


@pytest.mark.parametrize("kind", ["StatefulSet", "DaemonSet"])
@pytest.mark.usefixtures("impatient")
def test_a_stuck_pod_goes_when_the_release_goes_back(client: SyncClient, kind: str) -> None:
    def version(cpu: str) -> Object:
        item = plans.workload(kind, "web", cpu=cpu)
        if kind == "DaemonSet":
            del item["spec"]["replicas"]
        return item

    release(client, version("1"))
    failure = failure_of(client, version("100"), accept=["lasting"])
    assert (failure.state, "fits on no node" in failure.message) == ("taken-back", True)
    assert {each.status.phase for each in client.list("pods") if "deletionTimestamp" not in each.metadata} == {
        "Running"
    }


def test_an_undo_deletes_the_pod_that_blocks_a_stateful_set(client: SyncClient) -> None:
    release(client, plans.workload("StatefulSet", "db"))
    client.apply(plans.workload("StatefulSet", "db", cpu="100"))
    eventually(lambda: [each for each in client.list("pods") if not each.spec.get("nodeName")])
    assert not client.undo().missing
    client.wait("statefulset/db", lambda each: each.status.get("readyReplicas"))


def test_a_release_repairs_a_stateful_set_whose_pod_is_stuck(client: SyncClient) -> None:
    client.apply(plans.workload("StatefulSet", "db", cpu="1000"))
    client.wait("pod/db-0", "create")
    release(client, plans.workload("StatefulSet", "db"))
    assert client.get("statefulset/db").status.readyReplicas == 1


def test_a_fault_that_was_there_before_stops_nothing(client: SyncClient, caplog: pytest.LogCaptureFixture) -> None:
    broken = [web(1, "broken", cpu="1000"), service("broken")]
    client.apply([*broken, web(1)])
    client.wait("deployment/web", "condition=Available")
    release(client, *broken, web(2))
    assert "broken was not ready before this release" in caplog.text
    release(client, web(1, "broken"), service("broken"), web(2))


@pytest.mark.parametrize(
    ("change", "harm"),
    [
        (database(2, cpu="1000"), "pending"),
        (database(2, nodeSelector={"disk": "none"}), "pending"),
        (database(2, serviceAccountName="missing"), "admission"),
        (database(2, claim="other"), "data-hidden"),
        (service("db", selector={"app": "typo"}), "no-endpoints"),
    ],
    ids=["room", "placement", "admission", "claim", "selector"],
)
def test_a_foreseeable_failure_stops_before_the_first_write(client: SyncClient, change: Object, harm: str) -> None:
    release(client, claim(client, "data"), claim(client, "other"), database(1), service("db"), settings(1))
    before = client.history().entries[0].id
    failure = failure_of(client, settings(2), change)
    assert failure.state == "unchanged"
    assert harm in failure.hint.partition("--accept ")[2].split(",")
    assert ("to keep using the data" in failure.hint) == (harm == "data-hidden")
    assert (client.history().entries[0].id, names(client, "leases")) == (before, [])


def test_a_missing_key_stops_a_release_before_its_database(client: SyncClient) -> None:
    release(client, claim(client, "data"), database(1), settings(1))
    changed = database(2)
    variable = {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "typo"}}}
    changed["spec"]["template"]["spec"]["containers"][0]["env"] = [variable]
    assert failure_of(client, changed).state == "unchanged"


def test_an_accepted_harm_and_a_plain_removal_go_through(client: SyncClient) -> None:
    two_ports = service("web", ports=[{"name": "a", "port": 80}, {"name": "b", "port": 81}])
    release(client, claim(client, "data"), claim(client, "other"), database(1), web(1), two_ports)
    release(client, database(1, claim="other"), accept=["data-hidden"])
    release(client, web(1), service("web", ports=[{"name": "a", "port": 80}]))
    release(client, web(1, replicas=0), service("web"), accept=["no-endpoints"])


@pytest.mark.parametrize(
    ("change", "harm"), [(web(1, replicas=0), "no-endpoints"), (service("web"), "address-lost")], ids=["zero", "type"]
)
def test_an_address_that_is_not_removed_must_not_close(client: SyncClient, change: Object, harm: str) -> None:
    release(client, web(1), service("web", type="NodePort"))
    failure = failure_of(client, change)
    assert (failure.state, failure.hint.partition("--accept ")[2]) == ("unchanged", harm)
    release(client, change, accept=[harm])


def test_a_port_that_only_changes_its_protocol_counts_as_a_slip(client: SyncClient) -> None:
    release(client, web(1), service("web"))
    failure = failure_of(client, service("web", ports=[{"port": 80, "protocol": "UDP"}]))
    assert (failure.state, failure.hint.partition("--accept ")[2]) == ("unchanged", "entrance-closed")


def short_lived(code: int) -> Object:
    item = job("migrate", code)
    return item | {"spec": item["spec"] | {"ttlSecondsAfterFinished": 0}}


@pytest.mark.parametrize("code", [0, 1])
def test_a_job_that_deletes_itself_unseen_is_judged_by_its_end_and_has_run(
    client: SyncClient, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    def wait_late(*arguments: Any) -> None:
        eventually(lambda: not client.list("jobs"))
        wait(*arguments)

    wait = Switching.wait
    release(client, web(1))
    monkeypatch.setattr(Switching, "wait", wait_late)
    if code == 0:
        release(client, web(2), short_lived(0))
    failure = crash(client, exiting(web(3), after=1), short_lived(code))
    assert (failure.state, "migrate has run" in failure.message) == ("left", True)
    assert ("migrate has failed" in failure.message) == bool(code)


def test_a_workload_that_waits_for_its_user_is_not_known_to_work(client: SyncClient) -> None:
    def manual(version: int) -> Object:
        item = plans.workload("StatefulSet", "db", image=f"db:{version}")
        return item | {"spec": item["spec"] | {"updateStrategy": {"type": "OnDelete"}}}

    release(client, web(1), manual(1))
    assert client.get("statefulset/db").status.readyReplicas == 1
    found = unknowns_of(client, web(2, spec={"paused": True}), manual(2))
    assert [each.partition(":")[0] for each in found] == ["not-judged"] * 2


def test_a_replaced_host_counts_as_a_typo_and_a_removed_one_does_not(client: SyncClient) -> None:
    spec = {"controller": "example.com/ingress"}
    metadata = {"name": "example", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}}
    client.apply({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": metadata, "spec": spec})
    release(client, web(1), service("web"), ingress("shop.test", "old.test"))
    assert "shop.test" in failure_of(client, ingress("shpo.test", "old.test")).message
    release(client, ingress("shop.test"))


def test_configuration_that_no_pod_has_read_stays_and_is_no_success(
    cluster: Cluster, client: SyncClient, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    release(client, settings(1), web(1, container={"envFrom": [{"configMapRef": {"name": "settings"}}]}))
    question = f"whether Deployment {client.namespace}/web can start with the new configuration"
    assert unknowns_of(client, settings(2)) == [f"ungated: {question}"]
    assert run(cluster, client, tmp_path, [settings(3)], "--watch=0") == 3
    assert f"cannot tell (ungated): {question}" in capsys.readouterr().err
    assert client.get("configmap/settings").data.version == "3"
    assert run(cluster, client, tmp_path, [settings(4)], "--watch=0", "--accept=ungated") == 0
    assert f"not checked: {question}" in capsys.readouterr().err


def test_a_renamed_database_never_runs_beside_its_predecessor(
    cluster: Cluster, client: SyncClient, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    data = claim(client, "data")
    assert run(cluster, client, tmp_path, [data, database(1)], "--watch=0") == 0
    renamed = database(1) | {"metadata": {"name": "store"}}
    assert run(cluster, client, tmp_path, [data, renamed], "--prune", "--all") == 1
    assert "would write to the volume data" in capsys.readouterr().err
    assert names(client, "deployments") == ["db"]


def test_a_rejected_object_stops_all(client: SyncClient) -> None:
    with pytest.raises(Invalid):
        release(client, settings(1), web(1, replicas=-1))
    assert "settings" not in names(client, "configmaps")


def test_a_new_version_on_a_volume_goes_back_only_on_request(client: SyncClient) -> None:
    release(client, claim(client, "data"), database(1))
    failure = crash(client, exiting(database(2), after=1))
    assert (failure.state, image_of(client, "deployment/db")) == ("left", "db:2")
    assert "has run on the volume data" in failure.message
    assert f"`knarr undo {failure.entry}`" in failure.hint
    again = crash(client, exiting(database(3), after=1), rollback="always")
    assert (again.state, again.entry, image_of(client, "deployment/db")) == ("taken-back", failure.entry, "db:1")


def test_a_failed_migration_leaves_the_old_version_and_names_the_way_back(client: SyncClient) -> None:
    release(client, web(1), settings(1))
    failure = failure_of(client, web(2), settings(2), job("migrate", 1))
    assert (failure.state, image_of(client)) == ("left", "app:1")
    assert not client.undo(failure.entry).missing
    assert client.get("configmap/settings").data.version == "1"
    assert crash(client, exiting(web(3), after=1)).state == "taken-back"


def test_a_release_can_be_left_in_place(client: SyncClient) -> None:
    release(client, web(1))
    assert (crash(client, exiting(web(2), after=1), rollback="never").state, image_of(client)) == ("left", "app:2")


def test_a_failed_first_release_leaves_only_its_namespace_and_claims(client: SyncClient) -> None:
    name = f"{client.namespace}-new"
    objects = [exiting(database(1), after=1), service("db"), claim(client, "data"), plans.core("Namespace", name)]
    assert crash(client, *objects, namespace=name).state == "taken-back"
    counts = [len(client.list(kind, namespace=name)) for kind in ("deployments", "services", "pvc")]
    assert counts == [0, 0, 1]


@pytest.mark.usefixtures("impatient")
def test_an_administrator_of_one_namespace_can_release(cluster: Cluster, client: SyncClient, tmp_path: Path) -> None:
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "admin"}
    binding = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "ann"}}
    client.create(binding | {"roleRef": role, "subjects": [{"kind": "User", "name": "ann"}]})
    flags = ["--as=ann", "--watch=0"]
    assert run(cluster, client, tmp_path, [web(1), service("web")], *flags) == 0
    assert run(cluster, client, tmp_path, [web(2, cpu="1000")], *flags, "--accept=lasting") == 1
    assert image_of(client) == "app:1"
    assert client.history().entries[0].command.startswith("knarr undo")


@pytest.mark.parametrize(
    "lack",
    [
        ("knarr.client.history.HISTORY_PATH", "/knarr/v1/absent"),
        ("knarr.releasing.beginning.entry_of", lambda *_: "0" * 10),
    ],
    ids=["no history", "no entry"],
)
def test_without_a_history_it_goes_back_from_memory(
    client: SyncClient, monkeypatch: pytest.MonkeyPatch, lack: Any
) -> None:
    monkeypatch.setattr(*lack)
    release(client, web(1), settings(1))
    assert crash(client, exiting(web(2), after=1), settings(2), service("web")).state == "taken-back"
    assert (image_of(client), client.get("configmap/settings").data.version) == ("app:1", "1")
    assert names(client, "services") == []


def test_the_work_of_an_operator_is_unknown(client: SyncClient) -> None:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Cache", "plural": "caches"}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "caches.example.com"},
        "spec": spec | {"versions": [version]},
    }
    cache = {"apiVersion": "example.com/v1", "kind": "Cache", "metadata": {"name": "one"}}
    assert unknowns_of(client, cache, definition) == [
        f"operator: what an operator does with Cache {client.namespace}/one"
    ]


def test_the_asynchronous_client_releases_too(cluster: Cluster, client: SyncClient) -> None:
    async def work() -> None:
        async with Client(cluster.kubeconfig, namespace=client.namespace) as other:
            assert (await other.apply(web(1), atomic=True, watch=0)).metadata.name == "web"
            with pytest.raises(ReleaseFailed):
                await other.apply(exiting(web(2), after=1), atomic=True, watch=100)

    asyncio.run(work())
    assert image_of(client) == "app:1"


@pytest.mark.parametrize(
    "options",
    [
        {"watch": 5},
        {"atomic": True, "dry_run": True},
        {"atomic": True, "accept": "data"},
        {"atomic": True, "accept": ["everything"]},
        {"atomic": True, "rollback": True},
        {"atomic": True, "watch": -1},
    ],
    ids=str,
)
def test_arguments_that_cannot_work_are_refused(cluster: Cluster, options: Any) -> None:
    with pytest.raises(InputError):
        cluster.client.apply(settings(1), **options)


def run(cluster: Cluster, client: SyncClient, folder: Path, objects: list[Object], *flags: str) -> int:
    file = folder / "app.yaml"
    file.write_text("---\n".join(map(yaml_dump, objects)))
    place = [f"--kubeconfig={cluster.kubeconfig}", "-n", client.namespace]
    return main(["apply", "--atomic", "-f", str(file), *place, *flags], "knarr")


@pytest.mark.parametrize("how", [["--prune", "--all"], ["--server-side"]], ids=["prune", "server-side"])
def test_the_command_names_the_line_and_prunes_last(
    cluster: Cluster, client: SyncClient, tmp_path: Path, capsys: pytest.CaptureFixture[str], how: list[str]
) -> None:
    assert run(cluster, client, tmp_path, [settings(1), web(1), web(1, "old")], "--watch=0", *how) == 0
    assert run(cluster, client, tmp_path, [settings(2), exiting(web(2), after=1)], "--watch=100", *how) == 1
    line = len(yaml_dump(settings(2)).splitlines()) + 2
    assert f"error: {tmp_path}/app.yaml, line {line}: " in capsys.readouterr().err
    assert (image_of(client), names(client, "deployments")) == ("app:1", ["old", "web"])
    assert run(cluster, client, tmp_path, [settings(1), web(3)], "--watch=0s", *how) == 0
    assert last_writes(client) == ["deployment.apps/web", *["deployment.apps/old"] * ("--prune" in how)]
    capsys.readouterr()
    assert run(cluster, client, tmp_path, [settings(1), web(3)], *how) == 0
    assert "configured" not in capsys.readouterr().out


@pytest.mark.parametrize(
    "flag",
    [
        "--dry-run=server",
        "--force",
        "--cascade=orphan",
        "--rollback=yes",
        "--accept=all",
        "--watch=-1s",
        "--atomic=false",
    ],
)
def test_flags_that_cannot_work_are_refused(
    cluster: Cluster, client: SyncClient, tmp_path: Path, capsys: pytest.CaptureFixture[str], flag: str
) -> None:
    assert run(cluster, client, tmp_path, [settings(1)], "--watch=0", flag) == 1
    assert flag.partition("=")[0] in capsys.readouterr().err
    assert "settings" not in names(client, "configmaps")


def test_a_route_is_not_known_to_work_while_the_built_in_ingress_has_no_pod(client: SyncClient) -> None:
    site = [web(1), service("web"), ingress("down.example")]
    site[-1]["spec"]["ingressClassName"] = "built-in"
    metadata = {"name": "built-in", "labels": {"app.kubernetes.io/managed-by": "knarr-ingress"}}
    spec = {"controller": "a.example/b"}
    client.apply({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": metadata, "spec": spec})
    client.apply(plans.core("Namespace", "knarr-ingress"))
    client.apply(service("traefik"), namespace="knarr-ingress")
    for _ in ("new", "unchanged"):
        assert unknowns_of(client, *site) == [
            "entrance: whether requests reach http://down.example/: the ingress controller has no ready pod"
        ]
    client.apply(web(1, "traefik"), namespace="knarr-ingress")
    client.wait("deployment/traefik", namespace="knarr-ingress", timeout=120)
    release(client, *site)
