"""Goal: an undo takes back one whole command, says where that is a guess, and locks no Helm release. Method: a control
plane in this process, and programs that write like Helm. A session without a command stands for each burst."""

import itertools
import json
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
from click.testing import CliRunner
from knarr.apiserver import Options
from knarr.cli.root import root
from knarr.client.history import read_changes
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.origin import Origin
from knarr.client.resources import CONFIG_MAPS, PODS, SECRETS
from knarr.client.wire import Blocking, finish
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster
from knarr.undo import UndoFailed

from tests.support.helm import hook, owned, record

NUMBERS = itertools.count()
RESOURCES = {each.kind: each for each in (CONFIG_MAPS, PODS, SECRETS)}


class Program:
    """Writes without the header Kubectl-Command."""

    def __init__(self, cluster: Cluster, namespace: str, user_agent: str, driver: str = "Secret") -> None:
        self._connection = load_kubeconfig(cluster.kubeconfig)
        self._namespace = namespace
        self._user_agent = user_agent
        self._driver = driver

    def burst(self, *writes: Any) -> None:
        """writes: objects to apply, and in a list those to delete."""
        headers = (*self._connection.headers, ("Kubectl-Session", f"burst {next(NUMBERS)}"))
        http = HttpClient(replace(self._connection, headers=headers), user_agent=self._user_agent, wire=Blocking())
        for write in writes:
            item = write[0] if isinstance(write, list) else write
            target = (RESOURCES[item["kind"]], item["metadata"]["name"])
            if item is write:
                finish(http.apply(*target, item, self._namespace, field_manager="helm", force=True))
            else:
                finish(http.delete(*target, self._namespace))
        http.transport.close()

    def record(self, version: int, status: str, release: str = "app") -> Any:
        return record(release, version, status, self._driver, self._namespace)

    def settings(self, mode: str, release: str = "app") -> Any:
        return owned(release, release, self._namespace, mode=mode)

    def install(self, release: str = "app") -> None:
        records = (self.record(1, status, release) for status in ("pending-install", "deployed"))
        self.burst(next(records), self.settings("good", release), next(records))

    def upgrade(self, version: int, mode: str) -> None:
        self.burst(self.record(version, "pending-upgrade"))
        self.burst(self.settings(mode))
        self.burst(self.record(version - 1, "superseded"), self.record(version, "deployed"))


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("knarr.testing.cluster.Options", partial(Options, encrypt_new=True))
        with Cluster() as started:
            yield started


@pytest.fixture
def client(cluster: Cluster) -> Iterator[SyncClient]:
    with SyncClient(cluster.kubeconfig, namespace=f"entries-{next(NUMBERS)}") as connected:
        connected.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": connected.namespace}})
        connected.wait("serviceaccount/default", "create")
        yield connected


@pytest.fixture
def helm(cluster: Cluster, client: SyncClient) -> Program:
    program = Program(cluster, client.namespace, "Helm/4.2.0")
    program.install()
    return program


def state(client: SyncClient, release: str = "app") -> list[str]:
    """The release's setting, and the status of each of its records."""
    records = [each for kind in ("secrets", "configmaps") for each in client.list(kind, labels={"name": release})]
    return [client.get("configmap", release).data.mode, *(each.metadata.labels.status for each in records)]


def stored_ids(cluster: Cluster, namespace: str) -> list[str]:
    http = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
    changes = finish(read_changes(http, namespace=namespace))
    http.transport.close()
    return list(dict.fromkeys(each.entry for each in changes))


def knarr(cluster: Cluster, *words: str) -> Any:
    return CliRunner().invoke(root, [*words, f"--kubeconfig={cluster.kubeconfig}"])


@pytest.mark.parametrize("driver", ["Secret", "ConfigMap"])
def test_an_upgrade_with_pauses_is_undone_whole_and_can_be_redone(
    cluster: Cluster, client: SyncClient, driver: str
) -> None:
    helm = Program(cluster, client.namespace, "Helm/3.19.0", driver)
    helm.install()
    helm.upgrade(2, "bad")
    plan = client.undo()
    assert (state(client), plan.warnings, plan.missing) == (["good", "deployed"], [], [])
    assert not client.undo(plan.entry).steps
    client.undo(plan.undo_entry)
    assert state(client) == ["bad", "superseded", "deployed"]


def test_every_view_has_the_same_id_and_each_piece_leads_to_it(
    cluster: Cluster, client: SyncClient, helm: Program
) -> None:
    helm.upgrade(2, "bad")
    upgrade, install = client.history(limit=2).entries
    assert (len(upgrade.changes), len(install.changes)) == (4, 3)
    assert client.history(limit=1).entries[0].changes == upgrade.changes
    assert client.history("configmap/app").entries[0].id == upgrade.id
    assert knarr(cluster, "history", "-n", client.namespace).stdout.count("Helm/4.2.0") == 2
    for entry_id in (upgrade.id, *stored_ids(cluster, client.namespace)[:3]):
        assert [each.changes for each in client.history(entry=entry_id).entries] == [upgrade.changes]
        plan = client.undo(entry_id, dry_run=True)
        assert (plan.entry.id, len(plan.steps)) == (upgrade.id, 3)


def test_of_two_releases_at_once_only_one_is_undone(cluster: Cluster, client: SyncClient, helm: Program) -> None:
    helm.install("other")
    names = ("other", "app")
    helm.burst(*(helm.record(2, "pending-upgrade", each) for each in names))
    helm.burst(hook("migrate"), *(helm.settings("bad", each) for each in names))
    ends = ((1, "superseded"), (2, "deployed"))
    helm.burst(*(helm.record(*end, each) for each in names for end in ends))
    with pytest.raises(UndoFailed, match=r"belongs to several commands: .*/app.*/other"):
        client.undo(stored_ids(cluster, client.namespace)[0])
    for entry in client.history(limit=2).entries:
        assert f"a guess which command changed Pod {client.namespace}/migrate" in str(client.undo(entry, dry_run=True))
    client.undo()
    assert (state(client), state(client, "other")) == (["good", "deployed"], ["bad", "superseded", "deployed"])


def test_a_former_hook_does_not_run_again(client: SyncClient, helm: Program) -> None:
    helm.burst(helm.record(2, "pending-upgrade"), hook("migrate"), helm.record(2, "failed"))
    helm.burst(helm.record(3, "pending-upgrade"), [hook("migrate")], hook("migrate"), helm.record(3, "failed"))
    plan = client.undo()
    assert [step.action for step in plan.steps] == ["delete", "delete"] and not plan.missing
    assert [each.text for each in plan.warnings] == [
        f"what Helm's hooks did is not taken back: Pod {client.namespace}/migrate"
    ]


def test_the_undo_of_a_killed_upgrade_unlocks_and_its_own_undo_does_not_lock(client: SyncClient, helm: Program) -> None:
    helm.burst(helm.record(2, "pending-upgrade"), helm.settings("bad"))
    plan = client.undo()
    assert state(client) == ["good", "deployed"] and "has not ended" in str(plan)
    redone = client.undo(plan.undo_entry)
    assert state(client) == ["bad", "deployed"] and "would lock the Helm release" in redone.missing[0].text


def test_an_undo_does_not_uncover_the_record_of_a_killed_upgrade(client: SyncClient, helm: Program) -> None:
    helm.burst(helm.record(2, "pending-upgrade"), helm.settings("bad"))
    helm.burst(helm.record(3, "pending-rollback"), helm.settings("good"))
    helm.burst(helm.record(1, "superseded"), helm.record(3, "deployed"))
    with pytest.raises(UndoFailed, match="revision 2 would leave it locked as pending-upgrade"):
        client.undo()
    assert client.undo(partial=True).missing
    assert state(client) == ["bad", "superseded", "pending-upgrade", "deployed"]


def test_a_namespace_comes_back_without_the_lock_of_its_release(client: SyncClient, helm: Program) -> None:
    helm.burst(helm.record(2, "pending-upgrade"), helm.settings("bad"))
    client.delete("namespace", client.namespace)
    assert "would lock the Helm release" in client.undo().missing[0].text
    assert state(client) == ["bad", "deployed"]


def test_the_records_of_an_older_upgrade_stay(client: SyncClient, helm: Program) -> None:
    helm.upgrade(2, "bad")
    older = client.history(limit=1).entries[0]
    helm.upgrade(3, "bad")
    with pytest.raises(UndoFailed, match="it has the later revision 3"):
        client.undo(older)
    client.undo(older, partial=True)
    assert state(client) == ["good", "superseded", "superseded", "deployed"]


def test_an_older_record_that_was_deleted_by_hand_comes_back(client: SyncClient, helm: Program) -> None:
    helm.burst(helm.record(2, "pending-upgrade"), helm.record(2, "failed"))
    client.delete(helm.record(1, "deployed"))
    assert not client.undo().missing and state(client) == ["good", "deployed", "failed"]


def config_map(name: str) -> Any:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}


def test_a_guessed_entry_names_its_neighbors(cluster: Cluster, client: SyncClient) -> None:
    script = Program(cluster, client.namespace, "OpenAPI-Generator/33.1.0/python")
    script.burst(config_map("first"))
    assert not client.undo(dry_run=True).warnings
    script.burst(config_map("second"))
    client.create(config_map("between"))
    script.burst(config_map("third"))
    third, between, second, first = stored_ids(cluster, client.namespace)[:4]
    (warning,) = client.undo(second, dry_run=True).warnings
    assert "is a guess" in warning.text
    assert [each in warning.text for each in (first, second, between, third)] == [True, False, False, True]
    assert not client.undo(between, dry_run=True).warnings


def test_a_program_that_contains_helm_still_has_guessed_boundaries(cluster: Cluster, client: SyncClient) -> None:
    terraform = Program(cluster, client.namespace, "Terraform/1.9")
    terraform.burst(config_map("first"))
    terraform.install()
    plan = client.undo(dry_run=True)
    assert len(plan.steps) == 2 and f"ConfigMap {client.namespace}/first" in plan.warnings[0].text


def test_the_last_entry_of_another_login_is_not_taken_for_ones_own(
    cluster: Cluster, client: SyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    def act_as(origin: Origin) -> Program:
        monkeypatch.setattr("knarr.undo.choice.own_origin", lambda: origin)
        return Program(cluster, client.namespace, f"kubectl (knarr) {origin}")

    ann = Origin("a" * 8, "1" * 8)
    act_as(ann).burst(config_map("anns"))
    for name in ("first", "second", "third", "bobs"):
        act_as(Origin("b" * 8, "1" * 8)).burst(config_map(name))
    bobs, third, _, _, anns = stored_ids(cluster, client.namespace)[:5]
    assert knarr(cluster, "undo", "--dry-run").stderr == ""
    act_as(Origin("b" * 8, "2" * 8))
    assert f"The one before it is {third}" in knarr(cluster, "undo", "--dry-run").stderr
    act_as(ann)
    refusal = knarr(cluster, "undo", "--yes").exception
    assert bobs in refusal.message and "another host or login" in refusal.message and anns in refusal.hint
    assert json.loads(knarr(cluster, "undo", anns, "--yes", "-o", "json").stdout)["done"]
    assert client.get("configmap/bobs")


def test_ones_own_commands_get_no_note(cluster: Cluster, client: SyncClient) -> None:
    for name in ("first", "second"):
        words = ["create", "configmap", name, "-n", client.namespace, f"--kubeconfig={cluster.kubeconfig}"]
        subprocess.run([sys.executable, "-m", "knarr", *words], check=True)
    said = knarr(cluster, "undo", "--yes")
    assert (said.exit_code, said.stderr) == (0, "") and "warning" not in said.stdout


def test_a_last_entry_of_unknown_origin_comes_with_the_one_before(cluster: Cluster, client: SyncClient) -> None:
    client.create(config_map("anns"))
    client.create(config_map("bobs"))
    said = knarr(cluster, "undo", "--dry-run")
    assert "the last entry of anybody who acts as" in said.stderr and "/anns" in said.stderr
    assert "warning" not in said.output
