"""Goal: knarr neither adopts nor deletes files that may not be its own. Method: directories that only resemble a data
directory, and data directories with links and mounts."""

import os
from pathlib import Path

import pytest
from knarr.agent.host import mounts
from knarr.cluster.config import Config, load
from knarr.cluster.hosts.deletion import delete_data
from knarr.cluster.paths import Paths
from knarr.cluster.pki.prepare import make_data_dir
from knarr.cluster.refusal import Refusal


def saved_in(directory: Path) -> Config:
    config = Config(str(directory), "a", "127.0.0.1")
    config.save()
    return config


@pytest.mark.parametrize(("name", "text"), [("config.json", '{"auths": {}}'), ("config.json", "{}"), ("pki", "")])
def test_the_directory_of_another_program_is_not_a_cluster(tmp_path: Path, name: str, text: str) -> None:
    (tmp_path / name).write_text(text)
    (tmp_path / "letter").touch()
    with pytest.raises(Refusal, match=r"not written by knarr|holds no cluster"):
        load(str(tmp_path))
    with pytest.raises(Refusal, match=r"not written by knarr|holds no cluster"):
        make_data_dir(Paths(tmp_path))


def test_a_linked_data_directory_is_emptied_and_links_in_it_are_not_followed(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    (tmp_path / "data").symlink_to("disk")
    (tmp_path / "other" / "kept").mkdir(parents=True)
    (tmp_path / "disk" / "volumes").symlink_to(tmp_path / "other")
    delete_data(saved_in(tmp_path / "data"))
    assert list((tmp_path / "data").iterdir()) == [] and (tmp_path / "other" / "kept").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount")
def test_nothing_is_deleted_while_something_is_mounted_inside(tmp_path: Path) -> None:
    config, share = saved_in(tmp_path), tmp_path / "volumes" / "share"
    share.mkdir(parents=True)
    mounts.mount("tmpfs", str(share), "tmpfs")
    try:
        (share / "kept").touch()
        with pytest.raises(Refusal, match=f"mounted at {share}"):
            delete_data(config)
        assert (share / "kept").exists() and config.paths.config.exists()
    finally:
        mounts.unmount(str(share))
