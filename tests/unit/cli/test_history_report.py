"""Goal: `knarr history` prints a short overview, says what is missing, and rejects a line that it would not obey.
Method: scripted changes, and command lines that fail before they need a cluster."""

import pytest
from click.testing import CliRunner
from knarr.cli.entry_ids import split_entry_id
from knarr.cli.history_report import View, entry_lines, notes
from knarr.cli.root import root
from knarr.cli.verbs.history import print_entry
from knarr.client.history import Change, Gap, History, group_entries
from knarr.client.moments import local_time

from tests.support.history_pages import START, moment

ID = "0123456789"


def change(name="flags", **fields):
    usual = {"entry": ID, "user": "alice", "resource": "configmaps", "kind": "ConfigMap", "namespace": "shop"}
    return Change(revision=1, time=START, name=name, **usual | fields)


def lines(*changes, **view):
    [entry] = group_entries(reversed(changes))
    return entry_lines(entry, View(moment(90), "shop", **view), {})


def test_an_overview_has_one_line_for_a_creation_or_deletion():
    item = {"metadata": {"name": "flags", "uid": "1"}, "data": {"a": "b"}}
    changes = (
        change(operation="create", after=item, program="Helm/3.19 (linux/amd64)"),
        change(before=item, after=item | {"data": {"a": "c"}}, namespace="other"),
        change(verb="delete", before=item, after=item),
    )
    assert lines(*changes) == [
        f"{ID}  {local_time(START)} (90s ago)  alice  Helm/3.19",
        "  configmap/flags created",
        "  configmap/flags in other changed",
        "    data.a: b -> c",
        "  configmap/flags deleted",
    ]
    details = ["    + data:", "    +   a: b", "    + metadata:", "    +   name: flags"]
    assert lines(*changes, is_detailed=True)[2:6] == details


def test_an_overview_is_cut_and_says_where_the_rest_is():
    many = change(before={}, after={"data": {f"key{number}": "x" for number in range(20)}})
    assert lines(many)[-1] == f"    ... and 8 more lines: knarr history {ID}"
    assert lines(*[change(operation="delete")] * 15)[-1] == f"  ... and 5 more changes: knarr history {ID}"
    assert len(lines(many, is_detailed=True)) == 22


@pytest.mark.parametrize("operation", ["create", "update"])
def test_others_cannot_write_to_the_terminal(operation, capsys):
    text = "a\x1b[2J\r\nb\x9b"
    hostile = change(text, user=text, command=text, operation=operation, after={"data": {text: text}})
    print_entry(lines(hostile, is_detailed=True))
    printed = capsys.readouterr().out.splitlines()
    assert len(printed) == len(lines(hostile, is_detailed=True)) and all(line.isprintable() for line in printed)


def test_the_values_of_a_secret_are_decoded_if_they_are_text():
    secret = change(resource="secrets", before={"data": {"a": "b2xk"}}, after={"data": {"a": "bmV3", "b": "/w=="}})
    assert lines(secret, shows_secrets=True)[2:] == ["    data.a: old -> new", "    + data.b: /w=="]


@pytest.mark.parametrize(
    ("history", "since", "expected"),
    [
        (History(begins=START), None, ["The history begins"]),
        (History(begins=START), moment(1), []),
        (History(begins=START, details_since=moment(9)), moment(1), ["only edits and deletions"]),
        (History(begins=START, more=True, entries=tuple(group_entries([change()]))), None, ["older entries"]),
        (History(gaps=(Gap(START, moment(1)),), hidden=True), None, ["may be missing", "you may not read"]),
        (History(stale=True), None, ["warning: the newest changes may be missing"]),
    ],
)
def test_notes_say_what_is_missing(history, since, expected):
    found = notes(history, since, wants_details=True)
    assert len(found) == len(expected) and all(map(str.__contains__, found, expected, strict=True))


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("pods a b", "name one kind"),
        ("pod/a pod/b", "name one kind"),
        (f"pod/a {ID} {ID}", "name one kind"),
        (f"{ID} pod/a --erase", "takes no filter"),
        ("--entry 12", "not the id of an entry"),
        ("--by=", "needs the name of a user"),
        ("--field-selector spec.nodeName=a", "takes metadata.name=NAME"),
        ("pod/a --field-selector metadata.name=b", "has a name already"),
        ("-n a --field-selector metadata.namespace=b", "different namespaces"),
        ("--since 1h --until 2h", "the period is empty"),
        ("--since soon", "--since must be a time ago"),
        ("secrets --erase", "needs one object"),
        ("secret/a --erase --since 1h", "takes no filter"),
        ("secret/a --erase -A", "takes no filter"),
        ("--yes", "needs --erase"),
    ],
)
def test_a_mistake_is_reported(line, message):
    result = CliRunner().invoke(root, ["history", *line.split()])
    assert result.exit_code != 0 and message in result.output + str(result.exception)


@pytest.mark.parametrize(
    ("line", "entry", "rest"),
    [
        (ID, ID, ""),
        (f"{ID} pod/a", ID, "pod/a"),
        (f"pod/a {ID}", ID, "pod/a"),
        (f"pod a {ID}", ID, "pod a"),
        (f"pod {ID}", "", f"pod {ID}"),
        ("", "", ""),
    ],
)
def test_an_id_stands_before_or_after_the_object(line, entry, rest):
    assert split_entry_id(line.split()) == (entry, tuple(rest.split()))


def test_an_undo_refuses_two_ids():
    assert "takes back one entry" in CliRunner().invoke(root, ["undo", ID, ID]).output
