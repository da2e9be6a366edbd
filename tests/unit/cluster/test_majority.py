"""Goal: `knarr down` warns and asks exactly when it takes the majority away. Method: made-up states of the masters."""

from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from knarr.cli import confirmation
from knarr.cli.verbs import down
from knarr.client.errors import ApiError
from knarr.cluster import lifecycle
from knarr.cluster.api import majority
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal

CONFIG = Config("/nonexistent", "m0", "192.0.2.0")


def set_masters(monkeypatch, states):
    """A letter for each master, this one first: ready, not ready, down, or a learner."""
    members = [
        {"name": f"m{at}", "address": f"192.0.2.{at}:6444", "voter": each != "l"} for at, each in enumerate(states)
    ]

    def send_to_master(_config, _request, *, seconds, at="192.0.2.0:6443"):
        state = states[int(at[8])]
        if state in "nd":
            raise Refusal("no response") if state == "d" else ApiError(500, "", "not ready")

    monkeypatch.setattr(majority, "known_addresses", lambda _: [f"192.0.2.{at}:6443" for at in range(len(states))])
    monkeypatch.setattr(majority.admin_client, "send_to_master", send_to_master)
    monkeypatch.setattr(
        majority.admin_client, "call", lambda *_, **__: send_to_master(0, 0, seconds=0) or {"members": members}
    )


@pytest.mark.parametrize(
    ("states", "cause"),
    [
        ("r", ""),
        ("rl", ""),
        ("lrd", ""),
        ("rr", "there are only two"),
        ("rd", ""),
        ("rrr", ""),
        ("rrd", "m2 is down"),
        ("rrn", "m2 is not ready"),
        ("rrl", "there are only two"),
        ("rdd", ""),
        ("d", ""),
        ("drr", ""),
        ("drd", "192.0.2.2:6443 is down"),
        ("nrd", "192.0.2.2:6443 is down"),
        ("rrrd", "m3 is down"),
        ("rrrrd", ""),
        ("rdrrn", "m1 is down, m4 is not ready"),
        ("rrddd", ""),
    ],
)
def test_only_the_stop_that_ends_the_majority_has_a_warning(monkeypatch, states, cause):
    set_masters(monkeypatch, states)
    assert majority.stop_warning(CONFIG).partition("(")[2].partition(")")[0] == cause


@pytest.mark.parametrize(
    ("states", "has_terminal", "flags", "typed", "is_asked", "is_stopped"),
    [
        ("rrr", True, [], "", False, True),
        ("rrd", True, [], "n\n", True, False),
        ("rrd", True, [], "y\n", True, True),
        ("rrd", True, ["--yes"], "", False, True),
        ("rrd", False, [], "", False, True),
    ],
)
def test_down_asks_only_on_a_terminal(monkeypatch, states, has_terminal, flags, typed, is_asked, is_stopped):
    stopped = []
    set_masters(monkeypatch, states)
    monkeypatch.setattr(confirmation, "is_interactive", lambda: has_terminal)
    monkeypatch.setattr(down, "log_to_stderr", lambda _: None)
    monkeypatch.setattr(down, "saved_settings", lambda _: {"format": 1})
    monkeypatch.setattr(down, "load", lambda _: CONFIG)
    monkeypatch.setattr(lifecycle, "role_process", lambda *_: "running")
    monkeypatch.setattr(lifecycle, "down", lambda *_: stopped.append(True))
    done = CliRunner().invoke(down.command, ["--data-dir", CONFIG.data_dir, *flags], input=typed)
    assert ("no majority" in done.output) == ("d" in states)
    assert ("Stop this master?" in done.output, bool(stopped), done.exit_code == 0) == (
        is_asked,
        is_stopped,
        is_stopped,
    )


def test_an_interrupted_down_says_that_the_host_goes_on_stopping(monkeypatch):
    monkeypatch.setattr(down, "log_to_stderr", lambda _: None)
    monkeypatch.setattr(down, "saved_settings", lambda _: {"format": 1})
    monkeypatch.setattr(down, "load", lambda _: CONFIG)
    monkeypatch.setattr(lifecycle, "down", Mock(side_effect=KeyboardInterrupt))
    done = CliRunner().invoke(down.command, ["--data-dir", CONFIG.data_dir])
    assert "servers may go on stopping" in done.exception.message
