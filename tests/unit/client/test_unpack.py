"""Goal: cp from a pod writes the files, and nothing outside the destination. Method: crafted archives."""

import io
import tarfile
from pathlib import Path
from tarfile import CHRTYPE, DIRTYPE, LNKTYPE, REGTYPE, SYMTYPE

import pytest
from knarr.client.containers.unpack import OnSkip, UnsafeArchiveError, unpack

Entry = tuple[str, bytes, str]


def unpack_entries(entries: list[Entry], target: Path, skip: OnSkip | None = None) -> None:
    """An entry is a name, a type, and the content or the target of a link."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, kind, text in entries:
            member = tarfile.TarInfo(name)
            member.type, member.mode = kind, 0o4777
            member.size, member.linkname = (len(text), "") if kind == REGTYPE else (0, text)
            archive.addfile(member, io.BytesIO(text.encode()))
    packed.seek(0)
    with tarfile.open(fileobj=packed) as archive:
        unpack(archive, "d", target, skip)


def test_files_and_links_arrive_under_the_new_name(tmp_path: Path) -> None:
    entries = [("d", DIRTYPE, ""), ("d/a/f", REGTYPE, "x"), ("d/soft", SYMTYPE, "a/f"), ("d/hard", LNKTYPE, "d/a/f")]
    for _ in range(2):
        unpack_entries(entries, tmp_path / "new")
        assert [(tmp_path / "new" / name).read_text() for name in ("a/f", "soft", "hard")] == ["x"] * 3
    assert (tmp_path / "new/a/f").stat().st_mode & 0o7777 == 0o755


@pytest.mark.parametrize(
    "entries",
    [
        [("d/../other", REGTYPE, "x")],
        [("d/up", SYMTYPE, ".."), ("d/up/other", REGTYPE, "x")],
        [("d", SYMTYPE, "."), ("d/other", REGTYPE, "x")],
        [("d/hard", LNKTYPE, "d/../other"), ("d/hard", REGTYPE, "x")],
        [("d/soft", SYMTYPE, "../other"), ("d/hard", LNKTYPE, "d/soft"), ("d/hard", REGTYPE, "x")],
        [("d/soft", SYMTYPE, "/absolute")],
        [("d/soft", SYMTYPE, "../..")],
        [("d", SYMTYPE, "other")],
        [("d/device", CHRTYPE, "")],
    ],
)
def test_an_entry_that_leaves_the_destination_is_rejected(tmp_path: Path, entries: list[Entry]) -> None:
    (tmp_path / "other").write_text("mine")
    with pytest.raises(UnsafeArchiveError):
        unpack_entries(entries, tmp_path / "new")
    assert (tmp_path / "other").read_text() == "mine"


def test_a_file_replaces_a_link_instead_of_following_it(tmp_path: Path) -> None:
    unpack_entries([("d/f", SYMTYPE, "../other"), ("d/f", REGTYPE, "x")], tmp_path / "new")
    assert (tmp_path / "new/f").read_text() == "x" and not (tmp_path / "other").exists()


def test_the_command_line_skips_links_and_unsafe_entries(tmp_path: Path) -> None:
    entries = [
        ("d/f", REGTYPE, "x"),
        ("d/hard", LNKTYPE, "d/f"),
        ("d/soft", SYMTYPE, "f"),
        ("d/../other", REGTYPE, "x"),
        ("d/stolen", LNKTYPE, "d/../other"),
    ]
    skipped = []
    unpack_entries(entries, tmp_path / "new", lambda member, path: skipped.append(path))
    assert skipped == [str(tmp_path / name) for name in ("new/soft", "other", "new/stolen")]
    assert {path.name: path.read_text() for path in tmp_path.rglob("*") if path.is_file()} == {"f": "x", "hard": "x"}
    assert not (tmp_path / "new/f").stat().st_mode & 0o7111


def test_directories_links_and_files_arrive_in_any_order_with_their_times(tmp_path: Path) -> None:
    entries = [("d/a/soft", SYMTYPE, "../f"), ("d/b/empty", DIRTYPE, ""), ("d/c/f", REGTYPE, "x")]
    unpack_entries(entries, tmp_path / "new")
    assert (tmp_path / "new/a/soft").is_symlink() and (tmp_path / "new/b/empty").is_dir()
    assert (tmp_path / "new/c/f").stat().st_mtime == 0


def test_an_absolute_link_is_rejected_even_if_it_stays_inside(tmp_path: Path) -> None:
    with pytest.raises(UnsafeArchiveError, match="links to"):
        unpack_entries([("d/soft", SYMTYPE, str(tmp_path / "new/f"))], tmp_path / "new")


def test_an_entry_that_was_not_asked_for_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(UnsafeArchiveError, match="tar contents corrupted"):
        unpack_entries([("e/f", REGTYPE, "x")], tmp_path / "new")
