"""Goal: a plain undo takes back the user's last command or nothing, and then goes back step by step. Method: the
command line and the Python client, on a control plane in this process."""

import json
from datetime import timedelta

import pytest
from click.testing import CliRunner
from knarr import kubectl
from knarr.cli.root import root
from knarr.client import recent_commands
from knarr.client.errors import ConnectionFailed, NotFound
from knarr.client.kubeconfig import Connection
from knarr.kits import clock
from knarr.releasing import ReleaseFailed
from knarr.undo import UndoFailed, run

from tests.unit.releasing.atomic import exiting, web
from tests.unit.undo.test_round_trips import client, cluster, config_map, last_entry

__all__ = ["client", "cluster"]


@pytest.fixture
def knarr(cluster, client, tmp_path, monkeypatch):
    """Runs a command line. One of knarr's own returns its result, and one of kubectl's its exit code."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.json").write_text(json.dumps(config_map("a", mode="1")))
    (tmp_path / "broken.yaml").write_text("{")

    def run_line(line):
        words = line.split()
        if kubectl.is_command(words):
            return kubectl.main([*words, "-n", client.namespace], "knarr")
        return CliRunner().invoke(root, words)

    assert run_line("apply -f a.json") == 0
    return run_line


def names(client):
    return sorted({each.metadata.name for each in client.list("configmaps")} - {"kube-root-ca.crt"})


@pytest.mark.parametrize(
    "line",
    [
        "apply -f a.json",
        "apply -f broken.yaml",
        "apply -f a.json --atomic --watch=0",
        "delete configmap absent",
        "scale deployment absent --replicas=0",
        'patch configmap a -p {"data":{"mode":"1"}}',
        "compose -f absent.yaml up",
        "compose up --no-such-flag",
        "scale deployment a --replica=3",
        "apply -f a.json --atomic --timeout 5",
        "apply -f a.json --context typo",
        "create confgmap b",
        "delte configmap a",
    ],
)
def test_after_a_command_that_changed_nothing_the_entry_before_it_is_only_named(client, knarr, line):
    entry = last_entry(client)
    knarr(line)
    for flags in ("--yes", f"--yes -n {client.namespace}"):
        refusal = knarr(f"undo {flags}").exception
        assert f"`knarr {line.split()[0]}" in refusal.message and "changed nothing" in refusal.message
        assert refusal.hint.endswith(f"`knarr undo {entry}`")
    with pytest.raises(UndoFailed, match="changed nothing"):
        client.undo()
    assert names(client) == ["a"]
    assert knarr(f"undo {entry} --yes").exit_code == 0 and names(client) == []


@pytest.mark.parametrize(
    "line",
    [
        "get configmap absent",
        "delete configmap a --dry-run=server",
        "create configmap b --dry-run=client",
        "label configmap a --list",
        "rollout status deployment/absent",
        "delete configmap absent --as=somebody",
        "delete configmap absent --server=https://127.0.0.1:1",
        "tenant lab --user=ann -o yaml",
        "compose up --help",
        "undo",
    ],
)
def test_reads_dry_runs_and_other_clusters_are_not_the_last_command(client, knarr, line):
    knarr(line)
    assert knarr("undo --yes").exit_code == 0 and names(client) == []


def test_a_later_change_by_any_program_is_the_last_command_again(client, knarr):
    knarr("delete configmap absent")
    client.create(config_map("b"))
    assert knarr("undo --yes").exit_code == 0 and names(client) == ["a"]


def test_with_a_namespace_a_command_that_changed_another_one_does_not_count(client, knarr):
    client.create(config_map(client.namespace), namespace="default")
    assert knarr(f"undo --yes -n {client.namespace}").exit_code == 0 and names(client) == []


@pytest.mark.parametrize("is_limited", [False, True])
def test_a_release_that_only_built_an_image_has_changed_nothing(client, knarr, is_limited):
    entry = last_entry(client)
    client.apply(config_map("knarr-images", built=client.namespace), namespace="kube-system")
    refusal = knarr("undo --yes" + f" -n {client.namespace}" * is_limited).exception
    assert "changed nothing" in refusal.message and entry in refusal.hint and names(client) == ["a"]


def test_a_call_that_changed_nothing_is_the_last_command_of_a_program(client):
    client.apply(config_map("a"))
    client.apply(config_map("b"), dry_run=True)
    assert client.undo(dry_run=True).steps
    with pytest.raises(NotFound):
        client.scale("deployment/absent", 0)
    with pytest.raises(UndoFailed, match=r"scale` at .* changed nothing"):
        client.undo()


@pytest.mark.parametrize("hours", [-1, 1])
def test_the_clocks_of_client_and_server_may_differ(client, knarr, monkeypatch, hours):
    """The last entry is of another program, so only the times tell what came first."""
    recent_commands._files()[1].unlink()
    recent_commands._lines_of_process.clear()
    ahead = timedelta(hours=hours)
    now = clock.now
    monkeypatch.setattr(clock, "now", lambda: now() + ahead - timedelta(seconds=600))
    knarr("delete configmap absent")
    monkeypatch.setattr(clock, "now", lambda: now() + ahead)
    assert knarr("undo --dry-run").exit_code == 0
    monkeypatch.setattr(clock, "now", lambda: now() + ahead + timedelta(seconds=5))
    knarr("delete configmap absent")
    monkeypatch.setattr(clock, "now", lambda: now() + ahead)
    assert "changed nothing" in knarr("undo --dry-run").exception.message


def test_an_undo_stops_if_commands_cannot_be_noted(client, knarr, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "a.json"))
    assert knarr("create configmap b") == 0
    refusal = knarr("undo --yes").exception
    assert "your last command is not known" in refusal.message and last_entry(client) in refusal.hint


def test_the_file_of_commands_stays_small_and_survives_a_cut_line(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(recent_commands, "_FILE_BYTES_MAX", 1000)
    connection = Connection(("https://cluster",), token="hunter2")
    for number in range(100):
        with (tmp_path / "knarr-commands").open("a") as file:
            file.write('\n{"id": "cu')
        with recent_commands.noted_command(connection, str(number), is_saved=True):
            assert recent_commands.recent_commands(connection)[0].name == str(number)
    content = "".join(each.read_text() for each in tmp_path.iterdir())
    assert len(content) < 2500 and "hunter2" not in content


@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_each_further_undo_goes_one_step_back(client, knarr, is_elsewhere):
    for name in "bcd":
        knarr(f"create configmap {name}")
    for left in ("abc", "ab", "a", ""):
        if is_elsewhere:
            recent_commands._files()[1].unlink()
        said = knarr("undo --yes")
        assert names(client) == list(left) and ("the next step back" in said.stderr) == (left != "abc")


def test_the_next_step_back_is_the_newest_entry_that_is_still_in_effect(client):
    client.create(config_map("a"))
    client.create([config_map("b"), config_map("c")])
    pair = last_entry(client)
    client.create(config_map("d"))
    client.undo(client.undo().undo_entry)
    assert names(client) == list("abcd")
    client.undo()
    client.undo(pair, target="configmap/c")
    for left in ("a", ""):
        client.undo()
        assert names(client) == list(left)


def test_an_undo_that_was_cut_off_after_its_last_write_is_only_finished(client, monkeypatch):
    async def lose_connection(*_):
        raise ConnectionFailed("the cable was pulled")

    client.create(config_map("a"))
    client.create(config_map("b"))
    with monkeypatch.context() as patch, pytest.raises(ConnectionFailed):
        patch.setattr(run, "check_outcome", lose_connection)
        client.undo()
    assert not client.undo().steps and names(client) == ["a"]
    assert client.undo().steps and names(client) == []


def test_after_a_release_that_went_back_the_entry_before_it_is_only_named(cluster, client):
    cluster.add_nodes(1)
    client.apply([config_map("a", mode="1"), web(1)], atomic=True, watch=0)
    entry = last_entry(client)
    with pytest.raises(ReleaseFailed) as caught:
        client.apply([config_map("a", mode="2"), exiting(web(2), after=1)], atomic=True, watch=100)
    assert caught.value.state == "taken-back"
    with pytest.raises(UndoFailed, match="has taken itself back") as refused:
        client.undo()
    assert f"`knarr undo {entry}`" in refused.value.hint and client.get("configmap/a").data.mode == "1"


def test_an_id_without_changes_has_changed_nothing(client):
    with pytest.raises(UndoFailed, match="0123456789 changed nothing"):
        client.undo("0123456789")
