"""Goal: no command knows a fault that the whole verdict lacks. Method: examines the list of sources, and gives each
command the same faults on the master of conftest.py."""

import json

import pytest
from click.testing import CliRunner
from knarr.checks import node
from knarr.checks.result import ok
from knarr.cli.verbs import check
from knarr.client.resources import NODES
from knarr.client.wire import finish
from knarr.conventions.node_reports import KEY, Report, encode
from knarr.diagnosis import diagnose_all
from knarr.status import sources
from knarr.status.sources import SOURCES, Scope, Source

from tests.support.memory_api import condition


@pytest.mark.parametrize("source", SOURCES, ids=lambda each: each.subject)
def test_each_source_is_in_the_whole_verdict(source):
    asked = {each.find for each in SOURCES if Scope.ALL in each.scopes}
    assert asked.issuperset(source.covered_by or [source.find])


@pytest.mark.parametrize("source", SOURCES, ids=lambda each: each.subject)
def test_a_source_has_a_detector_for_just_the_commands_that_it_serves(host, source):
    assert bool(source.checks(host.config)) == (Scope.CHECK in source.scopes)
    assert (source.find is Source("", Scope.CHECK).find) == (source.scopes is Scope.CHECK)


def checked(host, monkeypatch):
    monkeypatch.setattr(check.options, "merge_settings", lambda *_: None)
    monkeypatch.setattr(check.startup, "preview_config", lambda *_: host.config)
    return json.loads(CliRunner().invoke(check.command, ["-o", "json"]).output)["checks"]


def test_check_asks_only_the_list(host, monkeypatch):
    only = Source("it", Scope.CHECK, checks=lambda _: {"new": lambda *_: [ok("fine")]})
    monkeypatch.setattr(sources, "SOURCES", [only])
    assert [each["name"] for each in checked(host, monkeypatch)] == ["new"]


def test_all_commands_give_the_same_faults_the_same_codes(host, monkeypatch):
    monkeypatch.setattr(sources, "select_checks", lambda *_, **__: {})  # They would examine this machine.
    monkeypatch.setattr(node, "load", lambda _: host.config)
    reports = [Report("ForwardingDropped", {"ranges": "10.244.0.0/16"}), Report("DiskReadOnly", {"path": "/srv"})]
    status = {"conditions": [condition("Ready"), condition("PIDPressure")]}
    host.api.put(NODES, "m1", metadata={"annotations": {KEY: encode(reports)}}, status=status)
    host.disk.f_ffree = 0
    of_node = {"ForwardingDropped", "DiskReadOnly", "PIDPressure"}
    for flags in ((), ("--all",)):
        faults = json.loads(host.invoke(*flags, "-o", "json").output)["faults"]
        assert {each["reason"] for each in faults} == of_node | {"DiskOutOfInodes"}
    assert {each.get("code") for each in checked(host, monkeypatch)} == of_node | {"DiskOutOfInodes"}
    assert {each.reason for each in finish(diagnose_all(host.api)).findings} == of_node
