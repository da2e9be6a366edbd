"""Goal: `Client` works with real containers like kubectl: logs, exec, attach, port-forward, cp. Method: a busybox
pod that serves a page and an echo, with and without an event loop."""

import socket
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr import Client
from knarr.client import BadRequest
from knarr.client.errors import InputError
from knarr.sdk.streams import STDERR, STDOUT
from knarr.sdk.sync import SyncClient

from tests.support.clusters import Cluster

SERVE = """
mkdir -p /www; echo page > /www/index.html; echo up; echo oh >&2
httpd -p 8080 -h /www; exec nc -ll -p 9090 -e cat
"""
CONTAINER = {
    "name": "c",
    "image": "knarr.dev/busybox:1",
    "command": ["sh", "-c", SERVE],
    "readinessProbe": {"tcpSocket": {"port": 9090}, "periodSeconds": 1},
}
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "talk"},
    "spec": {"terminationGracePeriodSeconds": 0, "containers": [CONTAINER]},
}


@pytest.fixture(scope="module")
def client(real: Cluster) -> Iterator[SyncClient]:
    with Client.sync(real.kubeconfig) as made:
        made.apply(POD)
        made.wait("pod/talk", timeout=60)
        yield made
        made.delete("pod/talk")


def test_a_command_is_run_fed_and_talked_with(client: SyncClient) -> None:
    done = client.exec("talk", "echo out; echo err >&2; exit 3")
    assert done == (3, "out\n", "err\n")
    text = "line\n" * 50_000
    assert client.exec("talk", ["wc", "-c"], stdin=text).stdout.strip() == str(len(text))
    with client.exec("talk", ["cat"], stdin=True) as session:
        session.write("hello")
        assert session.read() == (STDOUT, b"hello")
        session.close_stdin()
        assert session.read() is None and session.exit_code == 0
    assert "\r\n" in client.exec("talk", "tty; echo", tty=True).stdout
    with pytest.raises(BadRequest, match="container nope is not valid for pod talk"):
        client.exec("talk", "true", "nope")


def test_a_command_has_a_timeout_and_can_return_bytes(client: SyncClient) -> None:
    data = bytes(range(256))
    assert client.exec("talk", ["cat"], stdin=data, text=False, timeout=600) == (0, data, b"")
    for command, unread in (("sleep 600", data * 200_000), ("while echo busy; do sleep 0.01; done", None)):
        with pytest.raises(TimeoutError, match="has not ended within its timeout"):
            client.exec("talk", command, stdin=unread, timeout=1)


def test_a_new_pod_is_followed_in_its_default_container(client: SyncClient) -> None:
    script = "echo $0 > /tmp/name; echo $0; until [ -e /tmp/stop ]; do sleep 0.1; done; printf end"
    containers = [
        {"name": name, "image": "knarr.dev/busybox:1", "command": ["sh", "-c", script, name]} for name in "ab"
    ]
    metadata = {"name": "two", "annotations": {"kubectl.kubernetes.io/default-container": "b"}}
    spec = {"terminationGracePeriodSeconds": 0, "restartPolicy": "Never", "containers": containers}
    pod = client.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    lines = client.logs(pod, follow=True)
    assert next(lines) == "b" and list(client.iter_logs(pod)) == ["b"]
    assert client.exec(pod, ["cat", "/tmp/name"]).stdout == "b\n"
    client.exec(pod, ["touch", "/tmp/stop"])
    assert list(lines) == ["end"]
    client.delete(pod)


def test_what_runs_already_is_talked_with(client: SyncClient) -> None:
    """By `attach`, one after the other: what the container says is heard, and it goes on when they have left."""
    loop = "while read -r line; do echo heard $line; echo $line >&2; done"
    container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", loop], "stdin": True}
    spec = {"terminationGracePeriodSeconds": 0, "containers": [container]}
    pod = client.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "listen"}, "spec": spec})
    client.wait(pod, timeout=60)
    for word in ("one", "two"):
        with client.attach("listen", stdin=True) as session:
            session.write(f"{word}\n")
            heard = dict(filter(None, (session.read(), session.read())))
            assert heard == {STDOUT: f"heard {word}\n".encode(), STDERR: f"{word}\n".encode()}
    assert client.get("pod", "listen").status.containerStatuses[0].restartCount == 0
    client.delete(pod)


async def test_a_log_is_read_by_the_line(real: Cluster, client: SyncClient) -> None:
    said = {"up", "oh"}  # on two streams, which may arrive in any order
    assert set(client.logs("talk").splitlines()[:2]) == said
    assert next(iter(client.logs("talk", follow=True))) in said
    async with Client(real.kubeconfig) as asking:
        async for line in asking.logs(POD, tail=1, follow=True):
            assert line in said
            break


async def test_a_session_gets_the_given_input(real: Cluster, client: SyncClient) -> None:
    async with Client(real.kubeconfig) as asking, asking.exec("talk", ["cat"], stdin="hello") as session:
        assert [message async for message in session] == [(STDOUT, b"hello")]


def test_a_port_of_a_pod_is_one_of_this_machine(client: SyncClient) -> None:
    with client.port_forward("talk", 8080) as port:
        for _ in range(3):
            assert urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=10).read() == b"page\n"
    with client.port_forward("pod/talk", 9090) as port, socket.create_connection(("127.0.0.1", port), 10) as echo:
        echo.sendall(b"there and back" * 1000)
        assert echo.makefile("rb").read(14_000) == b"there and back" * 1000


@pytest.mark.parametrize("port, local", [(99999, 0), ("http", 0), (8080, 99999)])
def test_a_port_out_of_range_is_rejected(client, port, local):
    with pytest.raises(InputError, match="port must be a number"), client.port_forward("talk", port, local_port=local):
        pass


def test_a_copy_of_a_parent_directory_stays_in_its_destination(client, tmp_path):
    client.exec("talk", ["mkdir", "-p", "/tmp/parent/child"])
    (tmp_path / "out").mkdir()
    client.cp("talk:/tmp/parent/child/..", tmp_path / "out")
    copied = [str(path.relative_to(tmp_path)) for path in sorted(tmp_path.rglob("*"))]
    assert copied == ["out", "out/parent", "out/parent/child"]


def test_a_service_stands_for_its_pod(client: SyncClient) -> None:
    client.patch("pod/talk", {"metadata": {"labels": {"app": "talk"}}})
    spec = {"selector": {"app": "talk"}, "ports": [{"port": 80, "targetPort": 8080}]}
    client.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"}, "spec": spec})
    assert client.exec("svc/front", ["hostname"]).stdout == "talk\n"
    assert "up" in client.logs("svc/front").splitlines()
    with client.port_forward("svc/front", 80) as port:
        assert urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=10).read() == b"page\n"


def test_files_are_copied_both_ways(client: SyncClient, tmp_path: Path) -> None:
    folder = tmp_path / "from"
    (folder / "deep").mkdir(parents=True)
    (folder / "deep" / "file").write_bytes(bytes(range(256)) * 4000)
    client.cp(folder, "talk:/tmp/there")
    client.cp("talk:/tmp/there", tmp_path / "back")
    assert (tmp_path / "back" / "deep" / "file").read_bytes() == (folder / "deep" / "file").read_bytes()
    client.cp("talk:/www/index.html", tmp_path)
    assert (tmp_path / "index.html").read_text() == "page\n"
    with pytest.raises(OSError, match="No such file"):
        client.cp("talk:/none", tmp_path)


async def test_a_file_is_copied_into_a_directory_in_an_event_loop(
    real: Cluster, client: SyncClient, tmp_path: Path
) -> None:
    (tmp_path / "note").write_text("text")
    async with Client(real.kubeconfig, namespace=client.namespace) as asking:
        await asking.cp(tmp_path / "note", "talk:/tmp")
        await asking.cp("talk:/tmp/note", tmp_path / "back")
    assert (tmp_path / "back").read_text() == "text"
