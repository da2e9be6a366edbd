"""Goal: every change of a volume during a pass is noticed, and a recently written file is read again.
Method: real directories. `since` is set before or after all of their times, so that no clock matters."""

import os

import pytest
from knarr.volumes.disk import changes

NEVER = 1 << 62


@pytest.fixture
def volume(tmp_path):
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub" / "file").write_text("1234")
    os.utime(tmp_path / "sub" / "file", (1, 1))
    return tmp_path


def test_a_survey_counts_a_file_with_two_names_once(volume):
    before = changes.survey(volume)
    os.link(volume / "sub" / "file", volume / "other")
    after = changes.survey(volume)
    assert (before.files, after.files, after.length) == (1, 2, before.length)
    assert before.length == (volume / "sub").stat().st_size + 4


def test_a_deleted_file_is_a_change_and_a_recent_one_is_marked(volume):
    file = volume / "sub" / "file"
    before = changes.survey(volume)
    assert not changes.mark_changed_files(volume, before, NEVER) and file.stat().st_atime == 1
    assert changes.mark_changed_files(volume, before, 0)
    assert (file.stat().st_atime > 1, file.stat().st_mtime) == (True, 1)
    file.unlink()
    assert changes.mark_changed_files(volume, before, NEVER)
    assert not changes.mark_changed_files(volume, changes.survey(volume), 0)
