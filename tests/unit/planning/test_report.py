"""Goal: a plan's verdict, text and JSON say what was found, and what the user has accepted."""

import re
from dataclasses import replace

import pytest
from knarr.planning import Harm, ObjectChange, PlanReport, Unknown, Unread, WorkloadChange
from knarr.planning.changed_fields import changed_fields
from knarr.planning.harm_types import HARM_TYPES, UNKNOWN_TYPES
from knarr.planning.report_text import STANDING_ASSUMPTIONS

from tests.support.programs import ROOT

WEB = {"kind": "Deployment", "namespace": "n", "name": "web"}
EMPTY = PlanReport(change="apply", objects=(), workloads=(), harms=(), assumptions=STANDING_ASSUMPTIONS, unread=())
UPDATE = replace(EMPTY, objects=(ObjectChange(**WEB, action="update", fields=("spec.replicas: 1 -> 2",)),))
RESTART = Harm(**WEB, type="downtime", impact="brief", message="it restarts")
OUTAGE = Harm(**WEB, type="downtime", impact="lasting", message="it stays down")
LOSS = Harm(**WEB, type="data-hidden", impact="data", message="/data is empty")
OPERATOR = Unknown(**WEB, type="operator", message="an operator decides")


@pytest.mark.parametrize(
    ("harms", "unknowns", "accepted", "verdict", "words"),
    [
        ((), (), (), "no-harm", "no harm."),
        ((RESTART,), (), (), "harm", "1 brief harm."),
        ((), (OPERATOR,), (), "cannot-tell", "cannot tell."),
        ((OUTAGE,), (OPERATOR,), (), "harm", "1 harm, 1 unknown."),
        ((RESTART,), (), ("brief",), "no-harm", "1 accepted, and no other harm."),
        ((RESTART, OUTAGE), (), ("brief",), "harm", "1 harm, 1 accepted."),
        ((RESTART, OUTAGE), (), ("downtime",), "no-harm", "2 accepted, and no other harm."),
        ((RESTART,), (OPERATOR,), ("brief", "lasting", "data"), "cannot-tell", "cannot tell, 1 accepted."),
        ((), (OPERATOR,), ("operator",), "no-harm", "1 accepted, and no other harm."),
    ],
)
def test_the_verdict_counts_only_what_is_not_accepted(harms, unknowns, accepted, verdict, words):
    report = replace(UPDATE, harms=harms, unknowns=unknowns).accepting(*accepted)
    assert (report.verdict, report.to_dict()["verdict"]) == (verdict, verdict)
    assert report.harmful == bool(harms)
    assert str(report).startswith(f"Plan for apply: {words}")
    assert all(each.message in str(report) for each in (*harms, *unknowns))


@pytest.mark.parametrize("name", ["breif", "", "Brief", ["brief"]])
def test_an_unknown_name_cannot_be_accepted(name):
    with pytest.raises(ValueError, match=r"cannot accept .* the choices are data, lasting, brief, "):
        UPDATE.accepting(name)


def test_lost_data_comes_first_and_the_standing_assumptions_are_left_out():
    report = replace(UPDATE, harms=(RESTART, OUTAGE, LOSS), unknowns=(OPERATOR,)).accepting("brief")
    assert str(report).splitlines()[2:] == [
        "update Deployment n/web: spec.replicas: 1 -> 2",
        "",
        "harm (data, data-hidden): Deployment n/web: /data is empty",
        "harm (lasting, downtime): Deployment n/web: it stays down",
        "cannot tell (operator): Deployment n/web: an operator decides",
        "accepted (brief, downtime): Deployment n/web: it restarts",
    ]


def test_a_command_without_effect_changes_nothing_but_a_lost_node_is_a_change():
    assert str(EMPTY) == "Plan for apply: nothing changes."
    assert str(replace(EMPTY, change="lose a")).startswith("Plan for lose a: no harm.")


def test_the_changed_fields_of_a_secret_have_no_values():
    before = {"metadata": {"annotations": {"copy": "old"}}, "data": {"key": "old"}}
    after = {"metadata": {"annotations": {"copy": "new"}}, "data": {"key": "new"}, "stringData": {"more": "new"}}
    assert changed_fields("Secret", before, after) == ("metadata.annotations.copy", "data.key", "stringData.more")
    assert "data.key: old -> new" in changed_fields("ConfigMap", before, after)


def large_report():
    names = [{"kind": "Deployment", "namespace": "n", "name": f"web-{number:03}\x1b"} for number in range(300)]
    return PlanReport(
        change="apply",
        objects=tuple(ObjectChange(**each, action="update") for each in names),
        workloads=tuple(
            WorkloadChange(**each, ready_before=2, ready_lowest=0, ready_after=2, restart=2) for each in names
        ),
        harms=(
            *(Harm(**each, type="downtime", message="down") for each in names),
            Harm(**names[-1], type="z", message="rare"),
        ),
        assumptions=("one",),
        unread=(Unread(resource="nodes", namespace="", consequence="all fits"),),
    )


def test_the_text_fits_a_screen_and_hides_no_type_of_harm():
    text = str(large_report())
    assert len(text.splitlines()) <= 32
    assert "\x1b" not in text
    for phrase in (
        "301 harms. It updates 300 objects.",
        "In all: 600 to restart",
        ": rare",
    ):
        assert phrase in text


def test_the_keys_of_the_json_are_those_of_the_manual():
    found = large_report().to_dict()
    released = {"version", "change", "harmful", "objects", "workloads", "harms", "assumptions", "unread"}
    assert {*found} == released | {"verdict", "accepted", "unknowns"}
    named = {"kind", "namespace", "name"}
    assert {*found["objects"][0]} == named | {"action", "fields"}
    assert {*found["harms"][0]} == named | {"type", "message", "impact", "isRemoval"}
    assert {*found["unread"][0]} == {"resource", "namespace", "consequence"}
    counts = {"readyBefore", "readyLowest", "readyAfter", "start", "restart", "move", "stop", "pending", "reasons"}
    assert {*found["workloads"][0]} == named | counts


def test_the_reference_explains_exactly_the_types_that_can_be_accepted():
    page = (ROOT / "docs/reference/plan.md").read_text()
    for title, types in (("Harms", HARM_TYPES), ("Unknowns", UNKNOWN_TYPES)):
        section = page.partition(f"\n## {title}\n")[2].partition("\n## ")[0]
        first_cells = " ".join(re.findall(r"^\| ([^|]*)", section, re.MULTILINE))
        assert sorted(re.findall(r"`(.*?)`", first_cells)) == sorted(types)
