"""Goal: an upgrade is finished by the command or after three days of the new release, and never earlier. Method: real
stores that an earlier feature level has written, one API server, and a clock that the test sets."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

import pytest
from knarr import Cluster, _core
from knarr.apiserver import upgrade
from knarr.apiserver.local import Local
from knarr.cluster.roles.upgrade_countdown import STEP_SECONDS, UpgradeCountdown
from knarr.errors import Conflict
from knarr.status import upgrade_status

from tests.support.clusters import eventually, free_port
from tests.unit.apiserver.test_feature_level import server_of

LATEST = _core.FEATURE_LEVEL + 1  # The server poses as the next release, because older members are refused.
DAY = 24 * 3600


class Master:
    """A member of the store. `start(LEVEL)` stands for the start of an older release."""

    def __init__(self, directory: Path, founder: Master | None = None) -> None:
        self.directory, self.name = directory, directory.name
        address = f"127.0.0.1:{free_port('127.0.0.1')}"
        invitation = founder and founder.store.add_member(self.name, address)
        self.member = {"name": self.name, "address": address, "tls": None, "invitation": invitation}

    def start(self, level: int = LATEST) -> _core.Store:
        self.store = _core.Store.open(self.directory, False, self.member, level)
        self.store.raise_level()
        return self.store

    def restart(self, level: int = LATEST) -> None:
        self.store.close()
        self.start(level)


@contextmanager
def api_on(store: _core.Store) -> Iterator[Local]:
    """It closes the store at the end."""
    with ExitStack() as stack:
        with patch.object(_core, "Store", **{"open.return_value": store}):
            cluster = stack.enter_context(Cluster(controllers=()))
        yield server_of(cluster).local


def let_pass(seconds: int, store: _core.Store, local: Local, name: str = "a", installation: str = "first") -> None:
    """The time passes for a process that has just started."""
    countdown = UpgradeCountdown(store, local, name, installation)
    for now in range(0, seconds + 1, STEP_SECONDS):
        countdown.advance(now)


def days_left(store: _core.Store, local: Local) -> float:
    return upgrade.describe(store, local)["secondsLeft"] / DAY


@pytest.fixture
def single(tmp_path: Path, monkeypatch) -> Master:
    monkeypatch.setattr(_core, "FEATURE_LEVEL", LATEST)
    master = Master(tmp_path / "a")
    master.start(LATEST - 1).close()
    return master


def test_three_days_are_counted_across_restarts(single: Master) -> None:
    with api_on(single.start()) as local:
        let_pass(2 * DAY, single.store, local)
        assert upgrade_status.lines(upgrade.describe(single.store, local))[:2] == [
            f"upgrade     not finished: the feature level is still {LATEST - 1}, so you can go back",
            f"            level {LATEST} follows in 24h, or on `knarr upgrade finish`",
        ]
    with api_on(single.start()) as local:
        let_pass(DAY - STEP_SECONDS, single.store, local)
        assert single.store.standing()["level"] == LATEST - 1
        let_pass(STEP_SECONDS, single.store, local)
        assert single.store.standing()["level"] == LATEST
        assert upgrade.read_countdown(local)[1] == ""
    with pytest.raises(OSError, match="start the newer version again"):
        single.start(LATEST - 1)


def test_a_leap_of_the_clock_counts_as_one_step(single: Master) -> None:
    with api_on(single.start()) as local:
        countdown = UpgradeCountdown(single.store, local, "a", "first")
        for now in (0, 400 * DAY, 400 * DAY + 10):
            countdown.advance(now)
        assert upgrade.read_countdown(local)[0].seconds == STEP_SECONDS


@pytest.mark.parametrize("trace", ["a term", "the group record"])
def test_the_time_begins_anew_after_a_single_master_went_back(single: Master, trace: str) -> None:
    with api_on(single.start()) as local:
        let_pass(DAY, single.store, local)
    if trace == "a term":
        single.start(LATEST - 1).close()
    with api_on(single.start()) as local:
        let_pass(0, single.store, local, installation="first" if trace == "a term" else "second")
        assert days_left(single.store, local) == 3


@pytest.mark.parametrize("text", ["", "[]", '{"level": 2, "seconds": 999999, "term": 0, "installations": {}}'])
def test_a_damaged_or_earlier_countdown_begins_anew(single: Master, text: str) -> None:
    with api_on(single.start()) as local:
        metadata = {"namespace": "kube-system", "name": "knarr-upgrade"}
        local.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"countdown": text}})
        let_pass(STEP_SECONDS, single.store, local)
        assert upgrade.read_countdown(local)[0].seconds == STEP_SECONDS


def test_only_the_time_of_all_masters_counts_and_any_of_them_can_finish(single: Master, tmp_path: Path) -> None:
    def until_lacking(older: list[str], absent: list[str]) -> None:
        def lacking(store: _core.Store) -> tuple[list[str], list[str]]:
            state = upgrade.describe(store, local)
            return state["olderMasters"], state["absentMasters"]

        eventually(lambda: lacking(first.store) == lacking(second.store) == (older, absent))

    def let_all_pass(seconds: int) -> None:
        for each in (first, second):
            let_pass(seconds, each.store, local, each.name)

    first = single
    with api_on(first.start()) as local, ExitStack() as stack:
        second, third = Master(tmp_path / "b", first), Master(tmp_path / "c", first)
        for master, level in ((second, LATEST), (third, LATEST - 1)):
            master.start(level)
            stack.callback(lambda master=master: master.store.close())
        eventually(lambda: all(each["voter"] for each in first.store.members()[1]))
        until_lacking(["c"], [])
        let_all_pass(DAY)
        with pytest.raises(Conflict, match="an older release still runs on c"):
            upgrade.finish(first.store, local)
        assert days_left(first.store, local) == 3

        third.restart()
        until_lacking([], [])
        let_all_pass(DAY)
        third.store.close()
        until_lacking([], ["c"])
        let_all_pass(DAY)
        with pytest.raises(Conflict, match="missing c"):
            upgrade.finish(first.store, local)
        assert days_left(first.store, local) == 2

        # The member with the longest log gets the leadership. Without a write, that could be the one that has stopped.
        local.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "written"}})
        first.store.step_down()
        eventually(lambda: second.store.standing()["leads"] and first.store.standing()["serves"])
        third.start()
        until_lacking([], [])
        let_all_pass(DAY)
        assert days_left(first.store, local) == 1

        third.restart(LATEST - 1)
        until_lacking(["c"], [])
        let_pass(0, first.store, local)
        third.restart()
        until_lacking([], [])
        assert days_left(first.store, local) == 3
        upgrade.finish(first.store, local)
        eventually(lambda: [each.store.standing()["level"] for each in (first, second, third)] == [LATEST] * 3)
