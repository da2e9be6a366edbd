"""Goal: the small functions at the edge of a host read the kernel correctly and report failures plainly. Method:
made-up links, /proc files and clocks."""

import errno
import json
import os
import socket
import struct
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from knarr.cluster import address, child, config, waiting
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.supervision import failures, log_level, notify, processes
from knarr.kits import polling
from knarr.kits.deadline import Deadline

from tests.unit.cluster.host_fakes import Clock, Overlay, failing, refused, write_files

UP, VIRTUAL = address.IFF_RUNNING, "192.0.2.100"
LINKS = {
    "docker0": ("172.17.0.1", UP),
    "eth0": ("192.0.2.1", UP),
    "eth1": ("192.0.2.2", 0),
    "eth2": ("169.254.0.3", UP),
    "eth3": ("127.0.0.4", UP),
    "wg0": ("10.8.0.1", UP | address.IFF_NOARP),
}


def test_addresses_come_from_connected_links_and_are_never_virtual(monkeypatch):
    routes = {"far": "192.0.2.1", "shared": VIRTUAL}
    source = []

    def connect(remote):
        if remote not in routes:
            raise OSError(errno.ENETUNREACH, "no route")
        source[:] = [routes[remote]]

    def bind(local):
        if local[0] not in (VIRTUAL, *(ip for ip, _ in LINKS.values())):
            raise OSError(errno.EADDRNOTAVAIL, "not here")

    def ioctl(_probe, request, name):
        ip, flags = LINKS[name.rstrip(b"\0").decode()]
        return bytes(16) + (
            struct.pack("H", flags) if request == address.SIOCGIFFLAGS else bytes(4) + socket.inet_aton(ip)
        )

    probe = SimpleNamespace(connect=connect, bind=bind, getsockname=lambda: source)
    names = {"if_nameindex": lambda: list(enumerate(LINKS)), "if_indextoname": list(LINKS).__getitem__}
    names["getaddrinfo"] = lambda host, *_, **__: [(0, 0, 0, 0, host)]
    listed = [SimpleNamespace(address=ip, link=index) for index, (ip, _) in enumerate(LINKS.values())]
    monkeypatch.setattr(address, "socket", Overlay(socket, socket=lambda *_: nullcontext(probe), **names))
    monkeypatch.setattr(address, "fcntl", SimpleNamespace(ioctl=ioctl))
    monkeypatch.setattr(address, "list_addresses", lambda: listed)
    monkeypatch.setattr(address, "virtual_addresses", lambda: {VIRTUAL})
    assert address.link_addresses() == ["192.0.2.1", "10.8.0.1"]
    assert address.routed_address(["lost", "shared", "far"]) == "192.0.2.1" and address.routed_address() is None
    assert [address.is_local(ip) for ip in ("192.0.2.1", VIRTUAL, "192.0.2.77")] == [True, False, False]
    assert [address.is_on_vpn(ip) for ip in ("10.8.0.1", "192.0.2.1", "192.0.2.77")] == [True, False, False]


@pytest.mark.parametrize(
    ("error", "message", "hint"),
    [
        (Refusal("no", "do this"), "^no$", "do this"),
        (OSError(errno.ENOSPC, "full"), "^/pki: full$", "free some space"),
        (OSError(errno.EIO, "bad", "/file"), "^/file: bad$", "check what is there"),
        (ValueError("odd"), "^it failed: odd$", ""),
        (KeyError(), "^it failed$", ""),
    ],
)
def test_the_error_of_a_child_reaches_its_parent(monkeypatch, error, message, hint):
    """The child runs first, in this process, and then goes on as the parent."""
    exits = []

    class Exited(BaseException):
        pass

    def exit_child(code):
        exits.append(code)
        raise Exited

    pipe = os.pipe()
    system = Overlay(
        os, pipe2=lambda _flags: pipe, fork=lambda: 0, _exit=exit_child, waitpid=lambda pid, _: exits.append(pid)
    )
    monkeypatch.setattr(child, "os", system)
    monkeypatch.setattr(child, "gc", SimpleNamespace(disable=lambda: exits.append("no GC")))
    with pytest.raises(Exited):
        child.run_in_child(failing(error), "it failed", "/pki")
    system.fork = lambda: 77
    with refused(message, hint):
        child.run_in_child(None, "it failed", "/pki")
    assert exits == ["no GC", 1, 77]


def test_a_long_wait_polls_less_often_and_says_why(monkeypatch):
    clock = Clock()
    reports = []
    monkeypatch.setattr(polling, "time", clock)
    with refused("gave up after 10[01] s waiting for it: busy"):
        waiting.wait_until("it", lambda: "busy", Deadline(100, clock=clock.monotonic), "", reports.append)
    assert reports == ["waiting for it: busy"] * 6 and 190 < clock.sleeps < 215


def test_several_problems_get_a_hint_each():
    assert Refusal("a\nb", "c\nd").text() == "error: a\nhint: c\nerror: b\nhint: d"
    assert Refusal("a").text() == "error: a"


def test_a_role_is_found_by_its_command_line(monkeypatch, tmp_path):
    lines = {
        1: "/bin/python3 /bin/knarr agent --data-dir /d",
        2: "python -m knarr agent --data-dir /d",
        3: "vim /bin/knarr agent --data-dir /d",
        4: "python knarr server --data-dir /d",
        5: "python knarr agent --data-dir /d2",
    }
    lines |= dict.fromkeys((6, 7, 8), lines[1])  # In a container, this process, and one that has just ended.
    for pid, line in lines.items():
        write_files(tmp_path / f"proc/{pid}", {"cmdline": line.replace(" ", "\0").encode()})
    monkeypatch.setattr(
        processes, "os", Overlay(os, listdir=lambda _: [*map(str, lines), "9", "self"], getpid=lambda: 7)
    )
    monkeypatch.setattr(processes, "Path", lambda path: tmp_path / path[1:])
    monkeypatch.setattr(
        processes, "Process", SimpleNamespace(of=lambda pid: None if pid == 8 else SimpleNamespace(pid=pid))
    )
    monkeypatch.setattr(processes, "is_in_container", lambda pid: pid == "6")
    assert [each.pid for each in processes.find_by_command_line("agent", "/d")] == [1, 2]


@pytest.mark.parametrize("content", ["{", "[]", '{"roles": []}', '{"roles": {"a": {}, "b": 1}}'])
def test_a_damaged_state_file_counts_as_none(tmp_path, content):
    write_files(tmp_path / "run", {"state.json": content.encode()})
    assert processes.read_state(Config(str(tmp_path), "a", "127.0.0.1")) == {}


def test_a_refusal_of_up_replaces_those_of_the_roles(tmp_path):
    host = Config(str(tmp_path), "a", "127.0.0.1")
    for name in ("server", failures.UP, "agent", "controllers"):
        failures.save_refusal(host, name, Refusal(name))
    failures.forget_refusal(host, "agent")
    assert list(failures.saved_refusals(host)) == [failures.UP, "controllers"]


@pytest.mark.parametrize("is_held", [False, True])
def test_only_a_held_role_waits_for_the_server(monkeypatch, is_held):
    calls = []
    environment = {notify.HELD_VARIABLE: "1"} if is_held else {}
    fakes = {"read": lambda *_: calls.append("read"), "dup2": lambda *_: calls.append("detach")}
    monkeypatch.setattr(notify, "os", Overlay(os, environ=environment, **fakes))
    notify.wait_for_server()
    notify.report_ready()
    assert calls == ["read", "detach"] * is_held and not environment


def test_a_process_follows_each_valid_change_of_the_log_level(tmp_path, monkeypatch):
    host = Config(str(tmp_path), "a", "127.0.0.1")
    written = iter(["debug", "debug", "nonsense"])
    levels = []

    def thread(target, args, **_options):
        return SimpleNamespace(start=lambda: target(*args))

    monkeypatch.setattr(log_level, "time", SimpleNamespace(sleep=lambda _: log_level.override(host, next(written))))
    monkeypatch.setattr(log_level, "threading", SimpleNamespace(Thread=thread))
    monkeypatch.setattr(log_level, "log_format", Overlay(log_level.log_format, set_level=levels.append))
    with pytest.raises(StopIteration):
        log_level.follow(host)
    assert levels == ["info", "debug", "info"]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ([], "not an object"),
        ({"port": "1"}, 'port is "1"'),
        ({"labels": ["a", 1]}, "labels is"),
        ({"a": 1}, "not written"),
    ],
)
def test_wrong_saved_settings_are_named(tmp_path, content, message):
    (tmp_path / "config.json").write_text(json.dumps(content))
    with refused(message):
        config.load(str(tmp_path))


@pytest.mark.parametrize("path", ["", "a\nb", "\udcff"])
def test_an_unusable_path_is_refused(path):
    with refused("--data-dir .* is not"):
        config.resolve_data_dir(path)


def test_a_user_is_told_that_the_cluster_belongs_to_root(tmp_path, monkeypatch):
    monkeypatch.setattr(config, "resolve_data_dir", lambda _given: str(tmp_path))
    for is_roots, given, hint in ((True, None, "use sudo"), (False, None, "knarr up"), (True, "/d", "knarr up")):
        monkeypatch.setattr(config, "belongs_to_root", lambda answer=is_roots: answer)
        with refused("holds no cluster", hint):
            config.load(given)
    with refused("holds no cluster", "use sudo"):
        config.load(config.default_data_dir())  # `knarr down` resolves the directory first.
