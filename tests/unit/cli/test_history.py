"""Goal: `knarr history`, `--at` and the SDK tell what really happened. Method: the commands in this process, against a
cluster with a hollow node. Each test has its own namespace, and takes its times from the history."""

import json
import re

import pytest
from click.testing import CliRunner
from knarr.cli.root import root
from knarr.client.errors import InputError, NotFound
from knarr.kubectl.main import main

from tests.support.clusters import ROOT
from tests.support.polling import eventually

WIDGETS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "widgets.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wg"]},
        "versions": [
            {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        ],
    },
}


def config_map(name, **data):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


@pytest.fixture
def client(knarr_cluster, request, monkeypatch):
    """A client of a new namespace."""
    monkeypatch.setenv("KUBECONFIG", str(knarr_cluster.kubeconfig))
    client = knarr_cluster.client
    client.namespace = request.node.name.replace("_", "-")[5:60].strip("-")
    client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": client.namespace}})
    # Concurrent writes may be stored in another order than their times, and `--at` would then miss one.
    client.wait("serviceaccount/default", "create")
    client.wait("configmap/kube-root-ca.crt", "create")
    return client


@pytest.fixture
def knarr(client, capsys):
    """Runs a command in the namespace, and returns all its output."""

    def run(line, code=0):
        words = [*line.split(), "-n", client.namespace]
        if words[0] in ("history", "why"):
            result = CliRunner().invoke(root, words)
            found, output = result.exit_code, result.output + getattr(result.exception, "text", str)()
        else:
            found, output = main(words, "knarr"), "".join(capsys.readouterr())
        assert found == code, output
        return output

    return run


def test_each_command_and_each_call_is_one_entry(client, knarr):
    client.apply([config_map("a", mode="fast"), config_map("b")])
    knarr("label configmap a b tier=gold")
    knarr("label configmap a tier-")
    entries = json.loads(knarr("history configmaps -o json"))["entries"]
    found = [(entry["command"], [change["name"] for change in entry["changes"]]) for entry in entries]
    assert found == [("knarr label", ["a"]), ("knarr label", ["a", "b"]), ("knarr-client apply", ["a", "b"])]
    assert entries[0]["changes"][0]["fields"] == [{"path": "metadata.labels.tier", "old": "gold", "new": None}]
    assert knarr(f"history {entries[1]['id']}").count("+ metadata.labels.tier: gold") == 2
    assert "has no entry" in knarr("history 0123456789", 1)
    assert "There are older entries" in knarr("history --limit 1")
    assert "Found no changes" in knarr("history --by nobody")


def test_a_slip_is_named(client, knarr):
    client.apply([config_map("a"), config_map("b")])
    [entry] = client.history("configmap/a").entries
    output = knarr(f"history configmap/a {entry.id}")
    assert "configmap/a created" in output and "configmap/b" not in output
    assert "is not the id of an entry" in knarr("history 3f2a91", 1)
    assert "name one kind" in knarr("history pods,secrets", 1)
    assert "only the objects that you may read" in knarr("history secrets")
    assert "That namespace does not exist" in CliRunner().invoke(root, ["history", "-n", "mistyped"]).output
    with pytest.raises(InputError, match="write entry="):
        client.history(entry.id)


def test_the_past_is_shown_with_its_ages(client, knarr):
    client.apply(config_map("a", mode="fast"))
    client.apply([config_map("a", mode="safe"), config_map("b")])
    then = client.history("configmap/a").entries[-1].time
    at = f"--at {then.isoformat()}"
    assert knarr(f"get configmap a {at} -o jsonpath={{.data.mode}}") == "fast"
    assert "fast" in knarr(f"describe configmap a {at}")
    assert "NotFound" in knarr(f"get configmap b {at}", 1)
    assert knarr(f"get secrets,secrets {at}").count("Warning: ") == 1
    assert "logs and the nodes' reports were not read" in knarr(f"why {at}")
    assert [each.data.mode for each in client.list("configmaps", fields="metadata.name=a", at=then)] == ["fast"]
    with pytest.raises(NotFound):
        client.get("configmap/b", at=then)
    assert "the history begins at" in knarr("get pods --at 2020-01-01", 1)
    assert "is in the future" in knarr("get pods --at 2999-01-01", 1)
    assert "cannot be used with --watch" in knarr("get pods --at 1m -w", 1)


def test_an_object_names_the_entry_that_deleted_its_kind(client, knarr):
    client.apply([WIDGETS, {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}}])
    client.delete(WIDGETS)
    client.wait(WIDGETS, "delete")
    eventually(lambda: "widgets" not in knarr("api-resources -o name"))
    [entry] = client.history(WIDGETS, user=client.history("wg/w").entries[-1].user, limit=1).entries
    assert f"/widgets.example.com, by entry {entry.id}" in knarr("history wg w")


def test_an_object_names_the_entry_that_deleted_its_namespace(client, knarr):
    client.apply(config_map("a"))
    client.delete("namespace", client.namespace)
    client.wait("configmap/a", "delete")
    [entry] = client.history(limit=1).entries
    output = knarr("history cm/a")
    line = f"configmap/a deleted with namespace/{client.namespace}, by entry {entry.id}"
    assert line in output
    assert line in knarr(f"history cm/a --entry {output.split()[0]}")


def test_erasing_needs_consent(client, knarr):
    client.apply(config_map("a", password="hunter2"))
    assert "add --yes" in knarr("history configmap/a --erase", 1)
    assert "hunter2" in knarr("history configmap/a")
    knarr("history configmap/a --erase --yes")
    output = knarr("history configmap/a --all")
    assert "had its history erased" in output and "hunter2" not in output


def test_the_past_before_an_erasure_comes_with_a_warning(client, knarr):
    client.apply(config_map("a", password="hunter2"))
    client.apply(config_map("a", password="other"))
    before = client.history("configmap/a").entries[0].time.isoformat()
    assert "erased" not in knarr(f"get configmap a --at {before}")
    assert "not erased: cluster snapshots" in knarr("history configmap/a --erase --yes")
    for line in ("get configmap a", "get configmaps"):
        assert "the history of a was erased later" in knarr(f"{line} --at {before}")
    assert "erased" not in knarr(f"get secrets --at {before}") + knarr("get configmaps --at 0s")


def test_nothing_is_called_erased_while_an_old_store_is_kept(knarr_cluster, client, knarr):
    client.apply(config_map("a", password="hunter2"))
    old_store = knarr_cluster.kubeconfig.parent / "replaced" / "a restore" / "store"
    old_store.mkdir(parents=True)
    output = knarr("history configmap/a --erase --yes", 1)
    old_store.rmdir()
    assert "is not erased everywhere" in output and f"`rm -r '{old_store}'`" in output and "Erased" not in output


def test_a_denial_names_the_role_that_cures_it(client, knarr):
    client.apply(config_map("a"))
    knarr("create rolebinding view --clusterrole=view --user=alice")
    for line in ("history", "get configmaps --at 0s", "why --at 0s"):
        assert "--clusterrole=knarr:history-reader" in knarr(f"{line} --as alice", 1)
    knarr("create rolebinding history --clusterrole=knarr:history-reader --user=alice")
    eventually(lambda: "configmap/a" in CliRunner().invoke(root, ["history", "-A", "--as", "alice"]).output)


@pytest.mark.usefixtures("client")
def test_the_example_of_the_guide_runs(capsys):
    [code] = re.findall(r"(?ms)^```python\n(.*?)^```$", (ROOT / "docs/guides/history.md").read_text())
    exec(code, {})
    assert capsys.readouterr().out.endswith(" data.mode fast safe\nfast\n")
