"""Goal: an empty volume gets the image's files whole and once, and nothing else is read or written. Method: plain
directories, and a failure at each step."""

import fcntl
import os

import pytest
from knarr.agent.volumes import filling
from knarr.kits import tree


@pytest.fixture
def image(tmp_path):
    data = tmp_path / "image/srv/data"
    (data / "deep").mkdir(parents=True)
    (data / "deep/file").write_text("seed")
    (data / "deep/file").chmod(0o604)
    os.utime(data / "deep/file", (5, 5))
    os.link(data / "deep/file", data / "hard")
    (data / "link").symlink_to("/etc/passwd")
    os.mkfifo(data / "fifo")
    data.chmod(0o750)
    (tmp_path / "image/absolute").symlink_to("/srv/data")
    (tmp_path / "image/srv/upwards").symlink_to("../../../../srv")
    (tmp_path / "image/outside").symlink_to(tmp_path)
    (tmp_path / "image/loop").symlink_to("loop")
    return tmp_path / "image"


@pytest.fixture
def volume(tmp_path, monkeypatch):
    monkeypatch.setattr(filling, "sync", lambda _: 0)  # It would write the whole machine's cache.
    (tmp_path / "volume/lost+found").mkdir(parents=True)
    return tmp_path / "volume"


def assert_filled(volume):
    assert sorted(os.listdir(volume)) == ["deep", "hard", "link", "lost+found"]
    status = (volume / "deep/file").stat()
    assert (status.st_mode & 0o777, status.st_mtime, status.st_nlink) == (0o604, 5, 2)
    assert (volume / "hard").read_text() == "seed" and os.readlink(volume / "link") == "/etc/passwd"
    assert volume.stat().st_mode & 0o777 == 0o750 and not filling.needs_filling(volume)


@pytest.mark.parametrize("path", ["/srv/data", "srv/./data/", "/absolute", "/srv/upwards/data"])
def test_an_empty_volume_gets_the_files_at_its_mount_path(image, volume, path):
    filling.fill(volume, image, path)
    assert_filled(volume)


@pytest.mark.parametrize("path", ["/absent", "/outside", "/srv/data/hard", "/../image"])
def test_only_a_directory_inside_the_image_is_copied(image, volume, path):
    filling.fill(volume, image, path)
    assert os.listdir(volume) == ["lost+found"]


def test_a_loop_of_links_is_an_error(image, volume):
    with pytest.raises(OSError, match="Too many levels"):
        filling.fill(volume, image, "/loop")


def test_a_volume_with_data_is_left_alone(image, volume):
    (volume / ".mine").touch()
    volume.chmod(0o700)
    filling.fill(volume, image, "/srv/data")
    assert sorted(os.listdir(volume)) == [".mine", "lost+found"] and volume.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(("call", "number"), [("sendfile", 0), *(("rename", n) for n in range(4)), ("fsync", 0)])
def test_the_next_attempt_finishes_an_interrupted_one(image, volume, monkeypatch, call, number):
    real = getattr(os, call)
    calls = iter(range(100))

    def fail(*arguments, **flags):
        if next(calls) == number:
            raise OSError("interrupted")
        return real(*arguments, **flags)

    monkeypatch.setattr(os, call, fail)
    with pytest.raises(OSError, match="interrupted"):
        filling.fill(volume, image, "/srv/data")
    assert filling.needs_filling(volume)
    filling.fill(volume, image, "/srv/data")
    assert_filled(volume)


def test_what_a_container_has_written_meanwhile_is_kept(image, volume):
    (volume / filling.COPIED).mkdir()
    (volume / filling.COPIED / "hard").write_text("seed")
    (volume / "hard").write_text("mine")
    filling.fill(volume, image, "/srv/data")
    assert (volume / "hard").read_text() == "mine" and not filling.needs_filling(volume)


def test_a_link_in_the_volume_leads_nowhere(image, volume, tmp_path):
    (tmp_path / "host").mkdir()
    (tmp_path / "host/file").touch()
    (volume / filling.COPYING).symlink_to(tmp_path / "host")
    filling.fill(volume, image, "/srv/data")
    assert_filled(volume)
    (volume / filling.COPIED).symlink_to(tmp_path / "host")
    with pytest.raises(NotADirectoryError):
        filling.fill(volume, image, "/srv/data")
    assert os.listdir(tmp_path / "host") == ["file"]


def test_it_does_not_wait_for_a_lock(image, volume):
    with tree.open_directory(volume) as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        with pytest.raises(OSError, match="another pod is filling it"):
            filling.fill(volume, image, "/srv/data")
