"""Goal: env files are read as kubelet reads them, and a pod cannot misuse them. Method: tables of files."""

import os

import pytest
from knarr.agent.pods import env_files
from knarr.agent.pods.env import ConfigError


@pytest.mark.parametrize(
    ("content", "value"),
    [
        (b"A='1'", "1"),
        (b"\n # A='0\n\tA='$B \\n # x' # note\r\n", "$B \\n # x"),
        (b"B='\nA=0\n'\nA='one\r\n  two'\n", "one\n  two"),
        (b"A='1'\nA='2'\nmalformed", "1"),
        (b"A= '1'\nA='2'", ""),
        (b"A='\xff'", "\udcff"),
        (b"B='1'\n\n ", None),
        (b"", None),
    ],
)
def test_the_first_value_of_a_key_counts(content, value):
    assert env_files.parse(content, {"A"}).get("A") == value


@pytest.mark.parametrize("line", [b"B", b"B=", b"B=1", b'B="1"', b"B ='1'", b" ='1'", b"B='1'x", b"B='1"])
def test_a_malformed_line_before_the_key_is_an_error(line):
    with pytest.raises(ConfigError, match="couldn't parse env file"):
        env_files.parse(line + b"\nA='1'\n", {"A"})


@pytest.fixture
def volume(tmp_path):
    (root := tmp_path / "volume").mkdir()
    (tmp_path / "outside").write_text("A='secret'")
    (root / "plain").write_text("A='1'")
    links = {"inner": "plain", "up": "../outside", "absolute": tmp_path / "outside", "parent": "..", "loop": "loop"}
    for name, target in links.items():
        (root / name).symlink_to(target)
    os.mkfifo(root / "fifo")
    return root


def read(volume, *paths):
    return [content for _, content in env_files.read([("v", path) for path in paths], {"v": volume}.get).values()]


def test_links_inside_the_volume_are_followed(volume):
    assert read(volume, "inner", "/plain") == [b"A='1'"] * 2


@pytest.mark.parametrize("path", ["up", "absolute", "parent/outside", "../outside", "loop", "fifo", ".", "a\0"])
def test_only_regular_files_inside_the_volume_are_read(volume, path):
    with pytest.raises(ConfigError, match="couldn't parse env file"):
        read(volume, path)


def test_the_files_of_a_container_are_limited_together(volume):
    os.truncate(volume / "plain", env_files.BYTES_MAX)
    assert len(read(volume, "plain")[0]) == env_files.BYTES_MAX
    with pytest.raises(ConfigError, match="larger than 1 MiB"):
        read(volume, "plain", "inner")
    with pytest.raises(ConfigError, match="more than 32 env files"):
        read(volume, *map(str, range(33)))
