"""Goal: each command of Helm is one entry, however the server has split or mixed its writes. Method: the sequences of
writes that Helm 3.19 and 4.2 make, written by hand."""

from dataclasses import replace
from datetime import timedelta

import pytest
from knarr.client.helm_commands import candidates, find_commands, first_revisions
from knarr.client.history import Change

from tests.support.helm import hook, owned, record
from tests.support.history_pages import START


def changes_of(script: str) -> list[Change]:
    """Words: `a2=STATUS` writes a record and `a2=` deletes it, `a/web` writes an object of a release, `+job` and `-job`
    create and delete a hook, `ns` creates the namespace, and a number is a pause in seconds."""
    changes: list[Change] = []
    records: dict[str, dict | None] = {}
    time = START
    for word in script.split():
        if word.isdecimal():
            time += timedelta(seconds=int(word))
            continue
        if "=" in word:
            name, status = word.split("=")
            before = records.get(name)
            after = records[name] = record(name[0], int(name[1:]), status) if status else None
        elif "/" in word:
            before = after = owned(*word.split("/"))
        elif word == "ns":
            before, after = None, {"kind": "Namespace", "metadata": {"name": "shop"}}
        else:
            before, after = (None, hook(word[1:])) if word[0] == "+" else (hook(word[1:]), None)
        item = before or after or {}
        operation = "create" if before is None else "delete" if after is None else "update"
        time += timedelta(milliseconds=10)
        change = Change(
            revision=len(changes) + 1,
            time=time,
            entry="aaaaaaaaaa",
            user="ann",
            program="Helm/4.2.0",
            verb=operation,
            operation=operation,
            resource=f"{item['kind'].lower()}s",
            namespace="" if word == "ns" else "shop",
            name=item["metadata"]["name"],
            before=before,
            after=after,
        )
        changes.append(change)
    return changes


def makers(changes: list[Change]) -> list[list[int]]:
    commands = find_commands(changes)
    return [[commands.index(each) for each in candidates(commands, change)] for change in changes]


INSTALL = "a1=pending-install a/web a1=deployed"
UPGRADE = "a2=pending-upgrade a/web 90 a1=superseded a2=deployed"
FAILED = "a2=pending-upgrade a/web 300 a1=deployed a2=failed"
ROLLBACK = "a3=pending-rollback a/web 20 a1=superseded a3=deployed"


@pytest.mark.parametrize(
    "commands",
    [
        ["ns 20 a1=pending-install a1=pending-install +job 600 a/web 30 a1=deployed", UPGRADE],
        [INSTALL, "a2=pending-upgrade -job 5 a2=pending-upgrade +job 70 -job a/web 9 a1=superseded a2=deployed"],
        [INSTALL, f"{FAILED} a/web {ROLLBACK}"],
        [INSTALL, FAILED, f"10 {ROLLBACK}"],
        [INSTALL, "a2=pending-upgrade a2=pending-upgrade +job 900 a/web", ROLLBACK],
        [INSTALL, UPGRADE, "a1= a3=pending-upgrade a/web a2=superseded a3=deployed"],
        [INSTALL, UPGRADE, "-job 5 a2=uninstalling +job 9 a2=uninstalling a/web 40 a1= a2=", INSTALL],
        [INSTALL, "a1=uninstalling a/web 9 a1=uninstalled", "a1=superseded a2=pending-install a/web a2=deployed"],
        [INSTALL, "a1=uninstalling a/web a1=uninstalled", "60 a1="],
        [INSTALL, "a2=pending-upgrade a/web", ROLLBACK, "600 -job a3=uninstalling +job a/web a1= a2= a3="],
        ["a1=pending-install +job 5 -job a1=deployed", "a1=uninstalling a/web a1="],
        ["a1=pending-install a/web 300 a1=uninstalling a/web 5 a1="],
        ["a1=pending-install a/web", "3600 a1=uninstalling a/web a1="],
        [INSTALL, "a1=deployed +check 30 a1=deployed -check", UPGRADE],
    ],
)
def test_commands_are_told_apart_whatever_their_pauses(commands: list[str]) -> None:
    counts = [sum(not word.isdecimal() for word in each.split()) for each in commands]
    assert makers(changes_of(" ".join(commands))) == [
        [index] for index, count in enumerate(counts) for _ in range(count)
    ]


def test_two_releases_at_once_keep_their_own_objects_and_hooks() -> None:
    script = "a1=pending-install b1=pending-install +a-job +job-b 9 b/web a/db b1=deployed a1=deployed"
    assert makers(changes_of(script)) == [[0], [1], [0], [1], [1], [0], [1], [0]]


def test_a_hook_that_names_no_release_may_be_that_of_either_command() -> None:
    script = "a1=pending-install b1=pending-install 1 +job a1=deployed 9 b1=deployed"
    assert makers(changes_of(script))[2] == [1, 0]


@pytest.mark.parametrize("author", [{"user": "bob"}, {"program": "curl/8"}, {"command": "kubectl edit"}])
def test_a_write_of_somebody_else_is_no_part_of_a_command(author: dict[str, str]) -> None:
    first, middle, last = changes_of(INSTALL)
    assert makers([first, replace(middle, **author), last]) == [[0], [], [0]]


@pytest.mark.parametrize("revision", [7, 2**28, 3_000_000_007])
def test_an_id_leads_back_to_its_command_and_differs_in_another_cluster(revision: int) -> None:
    (first,) = changes_of("a1=pending-install")
    (command,) = find_commands([replace(first, revision=revision)])
    (foreign,) = find_commands([replace(first, revision=revision, entry="b" * 10)])
    assert first_revisions(command.id, revision + 5)[0] == revision
    assert foreign.id != command.id
