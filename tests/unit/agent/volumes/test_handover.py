"""Goal: the files of an image's VOLUME reach the claim whole, whichever step fails. Method: plain directories."""

import errno
import os
import time
from pathlib import Path

import pytest
from knarr.agent.volumes import filling, handover
from knarr.conventions.docker_habits import HAND_OVER

UID = "0" * 36


@pytest.fixture
def source(tmp_path, monkeypatch):
    monkeypatch.setattr(filling, "sync", lambda _: 0)
    (tmp_path / "source/base").mkdir(parents=True)
    (tmp_path / "source/base/rows").write_text("kept")
    (tmp_path / "source/version").write_text("1")
    (tmp_path / "source").chmod(0o700)
    (tmp_path / "volume").mkdir()
    return tmp_path / "source"


@pytest.mark.parametrize("crosses_disks", [False, True])
@pytest.mark.parametrize("failing", range(8))
def test_the_files_arrive_after_a_failure_at_any_rename(tmp_path, source, monkeypatch, crosses_disks, failing):
    entry = tmp_path / "handovers/shop" / UID
    volume = tmp_path / "volume"
    renames = iter(range(100))

    class Crash(BaseException):
        pass

    def rename(old, new, original=os.rename, **directories):
        if crosses_disks and Path(old).name in ("source", handover.FILES):
            raise OSError(errno.EXDEV, "another disk")
        original(old, new, **directories)
        if next(renames) == failing:
            raise Crash

    monkeypatch.setattr(os, "rename", rename)
    for step in (lambda: handover.set_aside(source, entry), lambda: handover.take_over(volume, entry)):
        try:
            step()
        except Crash:
            step()
    assert sorted(os.listdir(volume)) == ["base", "version"] and (volume / "base/rows").read_text() == "kept"
    assert volume.stat().st_mode & 0o777 == 0o700 and not os.listdir(entry.parent)


def test_a_volume_with_data_is_left_alone_and_the_files_wait_for_a_week(tmp_path, source):
    entry = tmp_path / "handovers/shop" / UID
    (tmp_path / "volume/version").write_text("2")
    handover.set_aside(source, entry)
    handover.take_over(tmp_path / "volume", entry)
    assert os.listdir(tmp_path / "volume") == ["version"] and (tmp_path / "volume/version").read_text() == "2"
    handover.remove_expired(tmp_path / "handovers", time.time() + handover.KEPT_SECONDS - 3600)
    assert (entry / "files/base/rows").exists()
    handover.remove_expired(tmp_path / "handovers", time.time() + handover.KEPT_SECONDS + 3600)
    assert not entry.exists()


@pytest.mark.parametrize("text", ["", "[]", '{"/a": 1}', '{"/a": "../other"}'])
def test_an_invalid_request_names_no_claim(text):
    assert handover.wanted_claims({"metadata": {"annotations": {HAND_OVER: text}}}) == {}
