"""Goal: a command in a container gets its input, and its output and exit code arrive; files are copied both ways, also
across broken connections. Method: scripted channels."""

import io
import tarfile
import threading
from types import SimpleNamespace

import pytest
from knarr.client.containers import copy, remote
from knarr.client.containers.remote import STDERR, STDIN, STDOUT, CommandFailed, Session
from knarr.client.errors import ConnectionFailed, InputError
from knarr.client.wire import Blocking

from tests.unit.client.channels import SUCCESS, Channels, exited

BROKEN = ConnectionFailed("broken")
NOT_STARTED = (3, b'{"status":"Failure","message":"no tar"}')
WARNING = (STDERR, b"warning")


@pytest.mark.parametrize(("last", "code"), [(SUCCESS, 0), (exited(7), 7)])
async def test_a_session_yields_the_output_and_then_has_the_exit_code(last, code):
    session = Session(Blocking(), Channels((STDOUT, b""), (STDOUT, b"a"), WARNING, last))
    assert ([each async for each in session], session.exit_code) == ([(STDOUT, b"a"), WARNING], code)


async def test_a_session_without_an_exit_code_has_failed_unless_it_was_closed():
    with pytest.raises(CommandFailed, match="no tar"):
        await Session(Blocking(), Channels(NOT_STARTED)).read()
    channels = Channels()
    session = Session(Blocking(), channels)
    with pytest.raises(ConnectionFailed, match="ended before the command did"):
        await session.read()
    await session.close()
    assert (await session.read(), channels.sent) == (None, ["closed"])


async def test_input_is_sent_in_pieces_and_sizes_are_checked():
    channels = Channels()
    session = Session(Blocking(), channels)
    await session.write("a" * 32769)
    await session.resize(80, 24)
    await session.close_stdin()
    for slip in (session.write(1), session.resize(80, -1), session.resize(True, 24), session.resize(80, 65536)):
        with pytest.raises(InputError):
            await slip
    assert channels.sent == [(STDIN, b"a" * 32768), (STDIN, b"a"), (4, b'{"Width": 80, "Height": 24}'), (STDIN, None)]


@pytest.mark.parametrize(("refusal", "sent"), [(None, [(STDIN, b"in"), (STDIN, None)]), (BROKEN, [])])
def test_input_is_fed_in_the_background_until_the_command_ends(refusal, sent):
    channels, before = Channels(refusal=refusal), set(threading.enumerate())
    remote.feed_in_background(Session(Blocking(), channels), b"in")
    for thread in set(threading.enumerate()) - before:
        if thread.name == "knarr-stdin":
            thread.join()
    assert channels.sent == sent


@pytest.mark.parametrize(
    ("container", "terminal", "query"),
    [("", False, "stdout=true&stderr=true"), ("c", True, "stdin=true&stdout=true&tty=true&container=c")],
)
async def test_a_session_asks_for_the_streams_that_it_needs(container, terminal, query):
    http = SimpleNamespace(wire=Blocking(), transport=SimpleNamespace(socket=lambda _on, path, _protocols: path))
    session = await remote.open_session(http, "/exec", container, ["ls", "/"], stdin=terminal, tty=terminal)
    assert session._channels == f"/exec?command=ls&command=%2F&{query}"


def container(*runs):
    """The container, and the lists of its commands and of what it has printed."""
    waiting, commands, printed = list(runs), [], []

    def start(command, _has_stdin):
        commands.append(" ".join(command))
        return Session(Blocking(), waiting.pop(0))

    return copy.Container(start, lambda *message: printed.append(message)), commands, printed


@pytest.mark.parametrize(("last", "expected"), [(SUCCESS, True), (exited(1), False), (BROKEN, False)])
def test_only_a_successful_test_shows_a_directory(last, expected):
    assert copy.is_directory(container(Channels(WARNING, last))[0], "/a") is expected


@pytest.mark.parametrize(
    ("path", "preserve", "command"),
    [
        ("/srv/new/", True, "tar -xmf - -C /srv"),
        ("new", False, "tar --no-same-permissions --no-same-owner -xmf - -C ."),
    ],
)
def test_an_upload_packs_files_links_and_empty_directories(tmp_path, path, preserve, command):
    (tmp_path / "empty").mkdir()
    (tmp_path / "full").mkdir()
    (tmp_path / "full/file").write_text("x")
    (tmp_path / "link").symlink_to("full")
    channels = Channels(WARNING, SUCCESS)
    target, commands, printed = container(channels)
    assert copy.upload(target, tmp_path, path, preserve=preserve).exit_code == 0
    *pieces, end = channels.sent
    with tarfile.open(fileobj=io.BytesIO(b"".join(data for _, data in pieces))) as archive:
        assert archive.getnames() == ["new/empty", "new/full/file", "new/link"]
    assert (commands, printed, end) == ([command], [WARNING], (STDIN, None))


def test_a_failed_upload_reports_the_local_error_or_the_exit_code(tmp_path):
    with pytest.raises(FileNotFoundError):
        copy.upload(container(Channels(SUCCESS))[0], tmp_path / "absent", "/a")
    assert copy.upload(container(Channels(exited(2), refusal=BROKEN))[0], tmp_path, "/a").exit_code == 2


def archive_of(name, content):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        member = tarfile.TarInfo(name)
        member.size = len(content)
        archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


ARCHIVE = archive_of("etc/f", b"content")
FIRST, REST = (STDOUT, ARCHIVE[:515]), (STDOUT, ARCHIVE[515:])


@pytest.mark.parametrize(("last", "printed_after"), [(SUCCESS, []), (exited(1), [(STDERR, b"late")])])
def test_what_tar_prints_after_the_archive_matters_only_if_it_fails(tmp_path, last, printed_after):
    source, commands, printed = container(Channels(WARNING, FIRST, REST, (STDOUT, b"\0"), (STDERR, b"late"), last))
    copy.download(source, "/etc/f", tmp_path / "f")
    assert ((tmp_path / "f").read_text(), commands) == ("content", ["tar cf - /etc/f"])
    assert printed == [WARNING, *printed_after]


@pytest.mark.parametrize("retries", [-1, 2])
def test_a_download_resumes_at_the_byte_where_it_broke(tmp_path, retries):
    source, commands, _ = container(Channels(BROKEN), Channels(FIRST, NOT_STARTED), Channels(REST, SUCCESS))
    reports = []
    assert copy.download(source, "/etc/f", tmp_path / "f", retries=retries, report=reports.append).exit_code == 0
    assert (tmp_path / "f").read_text() == "content"
    assert commands == [f"sh -c tar cf - /etc/f | tail -c+{first}" for first in (0, 1, 516)]
    assert reports == [f"Resuming copy at {at} bytes, retry {count}/{retries}" for count, at in ((1, 0), (2, 515))]


@pytest.mark.parametrize(
    ("messages", "retries", "error", "message", "reports"),
    [
        ([FIRST, BROKEN], 0, ConnectionFailed, "broken", ["Dropping out copy after 0 retries"]),
        ([FIRST, SUCCESS], 0, OSError, "unexpected EOF", ["Dropping out copy after 0 retries"]),
        ([NOT_STARTED], 5, CommandFailed, "no tar", []),
    ],
)
def test_a_download_that_cannot_go_on_says_why(tmp_path, messages, retries, error, message, reports):
    said = []
    with pytest.raises(error, match=message):
        copy.download(container(Channels(*messages))[0], "/etc/f", tmp_path / "f", retries=retries, report=said.append)
    assert said[:1] == reports


def test_a_missing_file_is_left_to_tars_exit_code(tmp_path):
    source, _, printed = container(Channels(WARNING, exited(2)))
    assert (copy.download(source, "/etc/f", tmp_path / "f", retries=5).exit_code, printed) == (2, [WARNING])


def test_tar_drops_the_root_and_everything_up_to_the_last_parent():
    assert [copy.packed_name(each) for each in ("/a/./b/", "../a/../b//c", "/")] == ["a/b", "b/c", ""]
