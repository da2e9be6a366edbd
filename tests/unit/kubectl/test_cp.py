"""Goal: cp finds the files that its arguments name."""

import pytest
from knarr.client.containers.copy import packed_name
from knarr.kubectl.commands.cp import FileSpec, parse_file_spec
from knarr.kubectl.errors import CommandError


def test_files_here_and_in_containers() -> None:
    assert parse_file_spec("folder/file") == FileSpec("folder/file")
    assert parse_file_spec("web:/tmp/folder/") == FileSpec("/tmp/folder", "web")
    assert parse_file_spec("here/web:file") == FileSpec("file", "web", "here")
    for wrong in (":file", "a/b/web:file"):
        with pytest.raises(CommandError, match="filespec must match the canonical format"):
            parse_file_spec(wrong)


@pytest.mark.parametrize(
    ("path", "name"),
    [("/tmp/file", "tmp/file"), ("../../etc", "etc"), ("a/./b/../c", "c"), ("/", ""), (".", ""), ("..", "")],
)
def test_the_names_in_an_archive(path: str, name: str) -> None:
    assert packed_name(path) == name
