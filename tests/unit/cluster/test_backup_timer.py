"""Goal: the server starts each backup when it is due, retries a failed one, and ends one that hangs.
Method: runs the timer's loop in the test's thread, on a clock that its waits advance. The child is a stand-in."""

import signal
import subprocess
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from knarr.cluster.backup import backup_state, backup_timer
from knarr.cluster.backup.backup_state import Backup, BackupState
from knarr.cluster.config import Config

MIDNIGHT = 20833 * 86400


class Scene:
    """It is the timer's clock, its event `stopping`, and its child. `results` has the outcomes of the next backups."""

    pid = "none"

    def __init__(self, directory, monkeypatch):
        self.config = Config(str(directory), "a", "127.0.0.1", snapshot_schedule_cron="0 * * * *")
        self.config.paths.backups.mkdir()
        self.state = BackupState()
        self.now = self.end = 0
        self.results = []
        self.started = []
        self.signals = []
        self.metrics = {}
        monkeypatch.setenv(backup_timer.notify.FD_VARIABLE, "3")
        monkeypatch.setattr(backup_timer, "POLL_SECONDS", 300)
        monkeypatch.setattr(
            backup_timer, "time", SimpleNamespace(time=lambda: MIDNIGHT + self.now, monotonic=lambda: self.now)
        )
        monkeypatch.setattr(backup_timer.subprocess, "Popen", self._start)
        monkeypatch.setattr(backup_timer.threading, "Thread", _InlineThread)
        monkeypatch.setattr(backup_state, "read", lambda _: self.state)
        monkeypatch.setattr(backup_state, "write", lambda _, state: setattr(self, "state", state))

    def run(self, minutes):
        self.end = self.now + minutes * 60
        timer = backup_timer.BackupTimer(self.config, self._publish)
        timer.stopping = self
        timer.start()

    def is_set(self):
        return self.now >= self.end

    def wait(self, seconds):
        self.now += seconds

    def send_signal(self, number):
        self.signals.append(number)

    def kill(self):
        self.signals.append(signal.SIGKILL)

    def communicate(self, timeout):
        if self.returncode is None:
            self.now += 1800
            raise subprocess.TimeoutExpired("", timeout)
        if self.returncode == 0:
            (file := self.config.paths.backups / str(self.now)).touch()
            self.state = BackupState((Backup(str(file), 0, MIDNIGHT + self.now),))
        elif self.returncode == 2:
            self.state = BackupState(error="the child's own", failed=MIDNIGHT + self.now)
        return b"first line\nlast line\n", None

    def _start(self, arguments, env, **_):
        assert backup_timer.notify.FD_VARIABLE not in env and "PATH" in env
        self.started.append(self.now // 60)
        self.returncode = self.results.pop(0) if self.results else 0
        if isinstance(self.returncode, OSError):
            raise self.returncode
        return nullcontext(self)

    def _publish(self, text):
        self.metrics[self.now // 60] = [int(float(line.split()[1])) for line in text.splitlines() if line[0] != "#"]


class _InlineThread:
    def __init__(self, target, **_):
        self.start = target

    def join(self, _seconds):
        pass

    def is_alive(self):
        return False


@pytest.fixture
def scene(tmp_path, monkeypatch):
    return Scene(tmp_path, monkeypatch)


def test_backups_follow_the_schedule_and_a_deleted_one_is_made_again(scene):
    scene.run(minutes=70)
    assert (scene.started, scene.metrics[65], scene.signals) == ([10, 60], [MIDNIGHT + 3600, 0, 0], [])
    (scene.config.paths.backups / "3600").unlink()
    scene.run(minutes=30)
    assert scene.started == [10, 60, 80]


@pytest.mark.parametrize(
    ("result", "error"),
    [
        (1, "last line"),
        (2, "the child's own"),
        (-9, "the backup's process was killed by signal 9"),
        (OSError("no memory"), "no memory"),
    ],
)
def test_a_failure_is_recorded_and_retried(scene, result, error):
    scene.results = [result]
    scene.run(minutes=12)
    assert (scene.state.error, scene.metrics[10]) == (error, [0, 1, 0])
    scene.results = [result] * 2
    scene.run(minutes=30)
    assert (scene.started, scene.metrics[40][1]) == ([10, 25, 30, 35], 0)


@pytest.mark.parametrize(("minutes", "error"), [(60, ""), (191, "the backup did not finish in 3 hours")])
def test_a_backup_is_interrupted_by_a_stop_or_after_hours(scene, monkeypatch, minutes, error):
    monkeypatch.setattr(backup_timer, "INTERRUPT_SECONDS_MAX", 0)
    scene.results = [None]
    scene.run(minutes)
    assert (scene.signals, scene.state.error) == ([signal.SIGINT, signal.SIGKILL], error)
