"""Upgrades all hosts, uses them, and goes back to the last release, which has the same feature level."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.manual.upgrade.machines import WAIT_SECONDS, Machine
from tests.manual.upgrade.writers import Writers
from tests.support.clusters import KNARR, eventually
from tests.support.local_volumes import stateful_set

Step = Callable[[str], None]
HISTORY_SECONDS = 120  # for a master to copy what it has missed
CLAIM = "shop/data-db-0"


def apply_flags(master: Machine, mode: str) -> None:
    items = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "flags"}, "data": {"mode": mode}},
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "password"}, "stringData": {"text": mode}},
    ]
    apply(master, "shop", json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def apply(master: Machine, namespace: str, manifest: str) -> None:
    file = master.data_dir.with_name("manifest.json")
    file.write_text(manifest)
    master.client("apply", "-n", namespace, "-f", file)


def mode(master: Machine, *flags: str) -> str:
    return master.client("get", "-n", "shop", "configmap/flags", "-o", "jsonpath={.data.mode}", *flags)


def start_database(master: Machine, namespace: str, rows: str) -> None:
    master.client("create", "namespace", namespace)
    apply(master, namespace, stateful_set("db"))
    write_rows(master, namespace, rows)


def in_database(master: Machine, namespace: str, command: str) -> str:
    arguments = ("exec", "-n", namespace, "db-0", "--", "sh", "-c", command)
    return eventually(lambda: [master.client(*arguments)], WAIT_SECONDS, 1)[0]


def write_rows(master: Machine, namespace: str, rows: str) -> None:
    in_database(master, namespace, f"printf '{rows}' >/data/rows")


def read_rows(master: Machine, namespace: str) -> str:
    return in_database(master, namespace, "cat /data/rows")


def history(master: Machine, *arguments: str) -> list[dict[str, Any]]:
    found = json.loads(master.client("history", *arguments, "--limit=0", "--show-secrets", "-o", "json"))
    assert not found.get("gaps"), f"{master.name}: {found['gaps']}"
    return found["entries"]


def deletion_of(master: Machine, namespace: str) -> str:
    return next(each["id"] for each in history(master, f"namespace/{namespace}") if each["command"] == "knarr delete")


def edits(master: Machine) -> dict[tuple[str, int], tuple]:
    """The changes in the users' namespaces, with all that both releases know of them."""
    keys = ("operation", "kind", "name", "before", "after")
    entries = (entry for namespace in ("shop", "blog", "wiki") for entry in history(master, "-n", namespace))
    return {
        (change["resource"], change["revision"]): (entry["user"], entry["command"], *(change[key] for key in keys))
        for entry in entries
        for change in entry["changes"]
    }


def check_history(masters: list[Machine], writers: Writers, earlier: dict[tuple[str, int], tuple]) -> None:
    """Each master knows who made each acknowledged write, with its content, and has lost none of the earlier edits."""

    def check(master: Machine) -> bool:
        entries = history(master, "configmaps", "-n", "load")
        recorded = {each["name"]: (entry["user"], each["after"]) for entry in entries for each in entry["changes"]}
        for name, written in writers.acknowledged.items():
            assert recorded.get(name) == ("kubernetes-admin", written), (master.name, name, recorded.get(name))
        found = edits(master)
        changed = [(edit, found.get(key)) for key, edit in earlier.items() if found.get(key) != edit]
        assert not changed, (master.name, changed[:3])
        return True

    for master in masters:
        eventually(lambda master=master: check(master), HISTORY_SECONDS, 5)


def start_cluster(masters: list[Machine], nodes: list[Machine], images: Path, backups: Path) -> None:
    first = masters[0]
    first.knarr("init", "--node-name", first.name, "--node-ip", first.address, f"--volume-backup-dir={backups}")
    for master in masters[1:]:
        master.knarr(*master.join_arguments(first, "--master"))
    for node in nodes:
        node.knarr(*node.join_arguments(first))
    for machine in (*masters, *nodes):
        machine.wait_until_healthy()
    first.knarr("image", "load", images)
    start_database(first, "shop", "backed up by the old release")
    first.knarr("volume", "backup", CLAIM)
    apply_flags(first, "before the upgrade")


def use_new_release(masters: list[Machine], snapshot: Path) -> str:
    """Leaves a trace in everything that knarr stores. Returns the id of the deletion of the namespace blog."""
    first, last = masters[0], masters[-1]
    first.stop()
    (manifests := snapshot.with_name("manifests")).mkdir(0o755)
    (manifests / "a.yaml").write_text("{apiVersion: v1, kind: Namespace, metadata: {name: from-a-file}}")
    first.start(KNARR, f"--manifests-dir={manifests}")
    first.knarr("volume", "password", "--saved", stdin=first.knarr("volume", "password"))
    first.client("annotate", "-n", "shop", "pvc/data-db-0", "knarr.dev/backup-every=60m")
    eventually(lambda: "every 60m" in first.client("why", "-n", "shop", "pvc/data-db-0"), WAIT_SECONDS, 1)

    first.knarr("volume", "restore", CLAIM, "--stop-pods")
    assert read_rows(first, "shop") == "backed up by the old release"
    write_rows(first, "shop", "backed up by the new release")
    first.knarr("volume", "backup", CLAIM)
    write_rows(first, "shop", "written by the new release")

    for namespace in ("wiki", "blog"):
        start_database(last, namespace, f"the rows of {namespace}")
        last.client("delete", "namespace", namespace)
    last.client("undo", deletion_of(last, "wiki"), "--yes")
    assert read_rows(last, "wiki") == "the rows of wiki"

    apply_flags(last, "after the upgrade")
    apply_flags(last, "a mistake")
    first.knarr("keys", "rotate")
    first.knarr("snapshot", "save")
    first.knarr("snapshot", "save", snapshot)
    return deletion_of(last, "blog")


def use_old_release(masters: list[Machine], snapshot: Path, deletion: str) -> None:
    """The old release works with what the new one has left."""
    first, last = masters[0], masters[-1]
    assert read_rows(first, "shop") == "written by the new release"
    assert read_rows(first, "wiki") == "the rows of wiki"

    mistake, good, *_ = history(first, "configmap/flags", "-n", "shop")
    assert mode(first, "--at", good["changes"][-1]["time"]) == "after the upgrade"
    first.client("undo", mistake["id"], "--yes")
    assert mode(last) == "after the upgrade"

    first.client("undo", deletion, "--yes")
    assert read_rows(first, "blog") == "the rows of blog"
    first.knarr("volume", "restore", CLAIM, "--stop-pods")
    assert read_rows(first, "shop") == "backed up by the new release"
    first.knarr("volume", "backup", CLAIM)

    for file in (snapshot, *(first.data_dir / "backups").glob("knarr*")):
        first.knarr("snapshot", "verify", file)
    first.knarr("keys", "retire", "--grace", "0s")


def switch_all(machines: list[Machine], program: Path, writers: Writers, step: Step) -> None:
    """One host at a time, as the manual says. Going back begins with `knarr down`."""
    for machine in machines:
        step(f"{machine.name} {'is upgraded' if program == KNARR else 'goes back'}")
        if program == KNARR:
            machine.stop()
        else:
            machine.knarr("down")
        machine.start(program)
        writers.wait_for_writes(*writers.masters)


def go_there_and_back(masters: list[Machine], nodes: list[Machine], images: Path, step: Step) -> None:
    """The hosts have the old release, and no cluster yet."""
    first, machines = masters[0], [*masters, *nodes]
    old, directory = first.program, first.data_dir.parent
    snapshot = directory / f"{len(masters)}-masters.snapshot"
    step(f"starting {', '.join(each.name for each in machines)} with the old release")
    start_cluster(masters, nodes, images, directory / f"{len(masters)}-masters-backups")
    before = edits(first)

    writers = Writers(masters)
    with writers.running():
        writers.wait_for_writes(*masters)
        switch_all(machines, KNARR, writers, step)
    step("using the new release")
    deletion = use_new_release(masters, snapshot)
    check_history(masters, writers, before)
    before = edits(first)

    with writers.running():
        switch_all([*nodes, *masters], old, writers, step)
    step("the old release has every write, with its history")
    writers.check()
    check_history(masters, writers, before)
    step("the old release undoes, and restores from the bin and the backups")
    use_old_release(masters, snapshot, deletion)
    before = edits(first)

    with writers.running():
        switch_all(machines, KNARR, writers, step)
    writers.check()
    check_history(masters, writers, before)
    assert [read_rows(first, each) for each in ("shop", "blog")] == ["backed up by the new release", "the rows of blog"]
    step(f"passed: {len(writers.acknowledged)} acknowledged writes and {len(before)} other changes, with their history")
