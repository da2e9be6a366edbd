"""Goal: the server asks a node once for claims that are deleted together, and a slow node delays them only once.
Method: a made-up node, whose answer the test holds back."""

import json
import threading
import time
from unittest.mock import Mock

import pytest
from knarr.apiserver import bin_warnings

from tests.support.polling import DEADLINE_SECONDS

INVENTORY = {"has_bin": True, "volumes": []}
STATUS = {"conditions": [{"type": "Ready", "status": "True"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": 1}}}


@pytest.fixture
def node(monkeypatch):
    node = Mock(return_value=json.dumps(INVENTORY))
    monkeypatch.setattr(bin_warnings, "fetch_from_agent", node)
    monkeypatch.setattr(bin_warnings, "_WAIT_SECONDS", DEADLINE_SECONDS)
    monkeypatch.setattr(bin_warnings, "_FRESH_SECONDS", DEADLINE_SECONDS)
    return node


@pytest.fixture
def ask():
    warnings = bin_warnings.BinWarnings("pki")
    warnings.local = Mock(request=Mock(return_value={"items": [{"status": STATUS}]}))
    return lambda: warnings._inventory("a", time.monotonic() + DEADLINE_SECONDS)


def test_an_answer_is_reused_only_while_it_is_fresh(node, ask, monkeypatch):
    assert (ask(), ask(), node.call_count) == (INVENTORY, INVENTORY, 1)
    monkeypatch.setattr(bin_warnings, "_FRESH_SECONDS", 0)
    assert (ask(), node.call_count) == (INVENTORY, 2)


@pytest.mark.parametrize("answer", [OSError("refused"), "{", "1"])
def test_a_node_that_fails_has_no_inventory(node, ask, answer):
    node.side_effect = [answer]
    assert ask() == {}


def test_a_slow_node_is_not_asked_again_meanwhile(node, ask, monkeypatch):
    monkeypatch.setattr(bin_warnings, "_WAIT_SECONDS", 0.01)
    monkeypatch.setattr(bin_warnings, "_FRESH_SECONDS", 0)
    released, before = threading.Event(), set(threading.enumerate())
    node.side_effect = lambda *_: released.wait(DEADLINE_SECONDS) and "{}"
    assert (ask(), ask()) == ({}, {})
    released.set()
    for thread in set(threading.enumerate()) - before:
        thread.join(DEADLINE_SECONDS)
    assert node.call_count == 1
