"""Goal: HttpClient and Informer send, raise and resume the right things when a server fails. Method: a server on
loopback that fails on demand."""

import asyncio
import json
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from knarr._core import View
from knarr.client import AlreadyExists, Conflict, ConnectionFailed, Expired, HttpClient, Informer, NotFound, Resource
from knarr.client.errors import Forbidden, error_from_response
from knarr.client.follow import Follower
from knarr.client.http import Step, Written
from knarr.client.informer import ObjectSink
from knarr.client.kubeconfig import ConfigError, Connection, in_cluster, load_kubeconfig
from knarr.client.protocol import Preconditions
from knarr.client.wire import Blocking, finish

from tests.support.clusters import free_port
from tests.support.polling import DEADLINE_SECONDS, until

PODS = Resource("", "v1", "pods", "Pod")
LEASES = Resource("coordination.k8s.io", "v1", "leases", "Lease")
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@asynccontextmanager
async def serving(handler: Handler, port: int = 0) -> AsyncIterator[str]:
    app = web.Application()
    app.router.add_route("*", "/{tail:.*}", handler)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", port)
    await site.start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


def status(code: int, reason: str, **more: Any) -> web.Response:
    body = {"kind": "Status", "code": code, "reason": reason, "message": "told", **more}
    return web.json_response(body, status=code)


def test_paths() -> None:
    assert PODS.path() == "/api/v1/pods"
    assert PODS.path("n", "a", "log") == "/api/v1/namespaces/n/pods/a/log"
    assert LEASES.path("n", "a/b") == "/apis/coordination.k8s.io/v1/namespaces/n/leases/a%2Fb"
    assert (LEASES.api_version, LEASES.group_resource) == ("coordination.k8s.io/v1", "leases.coordination.k8s.io")


@pytest.mark.parametrize(
    ("code", "reason", "cls"),
    [
        (404, "NotFound", NotFound),
        (409, "Conflict", Conflict),
        (409, "AlreadyExists", AlreadyExists),
        (410, "Gone", Expired),
    ],
)
def test_an_error_is_classed_by_its_reason(code: int, reason: str, cls: type[Exception]) -> None:
    error = error_from_response(
        code, json.dumps({"kind": "Status", "reason": reason, "message": "m", "code": code}).encode()
    )
    assert type(error) is cls and error.message == "m" and error.code == code
    assert type(error_from_response(404, b"<html>")) is NotFound


async def test_verbs_say_what_they_mean() -> None:
    seen: list[tuple[str, str, str, Any]] = []

    async def handler(request: web.Request) -> web.Response:
        body = await request.read()
        seen.append((request.method, request.path_qs, request.content_type, json.loads(body) if body else None))
        return web.json_response({"metadata": {"name": "a"}})

    async with serving(handler) as url, HttpClient(Connection((url,), token="t"), field_manager="me") as client:
        await client.create(PODS, {"x": 1}, "n", name="a", subresource="binding")
        await client.patch(PODS, "a", {"x": 2}, "n", type="strategic", subresource="status")
        await client.apply(PODS, "a", {"x": 3}, "n", field_manager="m", force=True)
        await client.delete(PODS, "a", "n", grace_period=0, propagation="Orphan", preconditions=Preconditions("u", "7"))
    assert seen[0] == ("POST", "/api/v1/namespaces/n/pods/a/binding?fieldManager=me", "application/json", {"x": 1})
    assert seen[1][1:3] == (
        "/api/v1/namespaces/n/pods/a/status?fieldManager=me",
        "application/strategic-merge-patch+json",
    )
    assert seen[2][1:3] == ("/api/v1/namespaces/n/pods/a?fieldManager=m&force=true", "application/apply-patch+yaml")
    options = seen[3][3]
    assert options["preconditions"] == {"uid": "u", "resourceVersion": "7"}
    assert (options["gracePeriodSeconds"], options["propagationPolicy"]) == (0, "Orphan")


async def test_the_next_server_is_asked_when_one_is_down_and_a_busy_one_is_asked_again() -> None:
    asked = 0

    async def handler(request: web.Request) -> web.Response:
        nonlocal asked
        asked += 1
        if asked == 1:
            return web.Response(status=429, headers={"Retry-After": "0"})
        return web.json_response({"ok": request.headers["Authorization"]})

    async with serving(handler) as url:
        async with HttpClient(Connection(("http://127.0.0.1:1", url), token="t")) as client:
            assert await client.get(PODS, "a", "n") == {"ok": "Bearer t"}
            assert asked == 2
        async with HttpClient(Connection(("http://127.0.0.1:1",))) as client:
            with pytest.raises(ConnectionFailed):
                await client.get(PODS, "a", "n")


async def test_a_plan_goes_group_by_group_until_one_has_a_failure() -> None:
    """Refusals that count as success are not reported as errors. Data that several bodies share arrives complete in
    each."""
    seen: list[tuple[str, str, Any]] = []

    async def handler(request: web.Request) -> web.Response:
        body = await request.json() if request.can_read_body else None
        seen.append((request.method, request.path, body))
        match request.path.rpartition("/")[2]:
            case "gone":
                return status(404, "NotFound")
            case "taken":
                return status(409, "AlreadyExists")
            case "ending":
                return status(403, "Forbidden", details={"causes": [{"reason": "NamespaceTerminating"}]})
            case "refused":
                return status(403, "Forbidden")
        return web.json_response({"metadata": {"name": "a", "uid": "u", "resourceVersion": "7"}, "spec": {"x": [1]}})

    def step(group: int, name: str, body: Any = None, good: str = "", absent: str = "") -> Step:
        method = "GET" if absent else "POST"
        return group, method, f"/{name}", body, "application/json", good, absent

    spec = {"containers": [{"name": "é", "args": [1, 2.5, True, None, {}]}]}
    async with serving(handler) as url, HttpClient(Connection((url,))) as client:
        steps = [
            step(2, "late", {"n": 3}),
            step(0, "a", {"metadata": {"name": "a"}, "spec": spec}),
            step(0, "b", {"metadata": {"name": "b"}, "spec": spec, "twice": [spec, spec]}),
            step(1, "gone", {}, "missing"),
            step(1, "taken", {}, "exists"),
            step(1, "ending", {}),
            step(1, "other", absent="v"),
            step(3, "refused", {}),
            step(3, "taken", {}, "missing"),
            step(3, "there", absent="u"),
            step(4, "never", {}),
        ]
        done = await client.execute(steps)
    written = Written("a", "u", 7)
    assert done[:7] == [written, written, written, None, None, None, None] and done[10] is None
    assert [type(each) for each in done[7:10]] == [Forbidden, AlreadyExists, Conflict]
    bodies = {path: body for _, path, body in seen}
    assert bodies["/a"]["spec"] == bodies["/b"]["spec"] == spec and bodies["/b"]["twice"] == [spec, spec]
    order = [path for _, path, _ in seen]
    assert order.index("/late") > order.index("/other") and "/never" not in order


def item(name: str, revision: int) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "n", "uid": f"u-{name}", "resourceVersion": str(revision)}}


@pytest.mark.parametrize(
    "gone",
    [
        {"kind": "Status", "code": 410, "reason": "Expired"},
        {"kind": "Status", "code": 504, "details": {"causes": [{"reason": "ResourceVersionTooLarge"}]}},
    ],
)
async def test_an_informer_pages_follows_resumes_and_lists_again_when_expired(
    monkeypatch: pytest.MonkeyPatch, gone: dict
) -> None:
    monkeypatch.setattr("knarr.client.informer._BACKOFF_FIRST", 0.01)
    requests: list[dict[str, str]] = []
    lists, watches = 0, 0
    third = asyncio.Event()

    async def handler(request: web.Request) -> web.StreamResponse:
        nonlocal lists, watches
        query = dict(request.query)
        requests.append(query)
        if "watch" not in query:
            if query.get("continue") == "more":
                return web.json_response({"metadata": {"resourceVersion": "10"}, "items": [item("b", 2)]})
            lists += 1
            if lists > 1:
                return web.json_response(
                    {"metadata": {"resourceVersion": "90"}, "items": [item("a", 1), item("z", 80)]}
                )
            return web.json_response(
                {"metadata": {"resourceVersion": "9", "continue": "more"}, "items": [item("a", 1)]}
            )
        watches += 1
        answer = web.StreamResponse()
        await answer.prepare(request)
        if watches == 1:
            text = b"".join(
                json.dumps({"type": kind, "object": found}).encode() + b"\n"
                for kind, found in (("ADDED", item("c", 11)), ("BOOKMARK", {"metadata": {"resourceVersion": "20"}}))
            )
            await answer.write(text[:30])
            await asyncio.sleep(0.01)
            await answer.write(text[30:])
        elif watches == 2:
            await answer.write(json.dumps({"type": "ERROR", "object": gone}).encode() + b"\n")
        else:
            third.set()
            await asyncio.sleep(60)
        return answer

    told: list[tuple[str, str]] = []
    sink = ObjectSink(lambda kind, new, old: told.append((kind, new["metadata"]["name"])))
    async with serving(handler) as url, HttpClient(Connection((url,))) as client:
        informer = Informer(client, PODS, sink, seed=1)
        monkeypatch.setattr(informer, "_backoff", 0.01)
        running = asyncio.create_task(informer.run())
        async with asyncio.timeout(DEADLINE_SECONDS):
            await third.wait()
        running.cancel()
    assert requests[0]["resourceVersion"] == "0" and requests[1]["continue"] == "more"
    assert [r["resourceVersion"] for r in requests if "watch" in r] == ["10", "20", "90"]
    assert told == [("ADDED", "a"), ("ADDED", "b"), ("ADDED", "c"), ("ADDED", "z"), ("DELETED", "b"), ("DELETED", "c")]
    assert informer.synced.is_set()


async def test_a_follower_returns_as_soon_as_its_client_reaches_the_server() -> None:
    async def handler(request: web.Request) -> web.StreamResponse:
        if "watch" in request.query:
            await asyncio.sleep(60)
        return web.json_response({"metadata": {"resourceVersion": "9"}, "items": [item("a", 1)]})

    port = free_port("127.0.0.1")
    async with HttpClient(Connection((f"http://127.0.0.1:{port}",))) as client:
        follower = Follower(client, PODS, View([]), lambda: None)
        running = asyncio.create_task(follower.run())
        await until(lambda: follower.failures >= 4)
        async with serving(handler, port):
            await client.get(PODS, "a", "n")
            async with asyncio.timeout(6):  # its own next attempt would be after 6.4 s or more
                await follower.synced.wait()
            running.cancel()


def test_a_kubeconfig_is_read_with_its_files(tmp_path: Path) -> None:
    (tmp_path / "ca.crt").write_bytes(b"CA")
    config = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u", "namespace": "n"}}],
        "clusters": [{"name": "k", "cluster": {"server": "https://x:1/", "certificate-authority": "ca.crt"}}],
        "users": [{"name": "u", "user": {"client-certificate-data": "QQ==", "client-key-data": "Qg=="}}],
    }
    file = tmp_path / "config"
    file.write_text(json.dumps(config))
    found = load_kubeconfig(file)
    assert (found.servers, found.ca, found.certificate, found.key) == (("https://x:1",), b"CA", b"A", b"B")
    assert "B'" not in repr(found) and found.namespace == "n"
    with pytest.raises(ConfigError, match="contexts has no 'other'; it has c"):
        load_kubeconfig(file, "other")
    config["users"] = [{"name": "u", "user": {"auth-provider": {}}}]
    file.write_text(json.dumps(config))
    with pytest.raises(ConfigError, match="'auth-provider', which is not supported"):
        load_kubeconfig(file)


@pytest.mark.parametrize("value", ["false", "true", 1])
def test_only_a_boolean_turns_verification_off(tmp_path: Path, value: object) -> None:
    config = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k"}}],
        "clusters": [{"name": "k", "cluster": {"server": "https://x", "insecure-skip-tls-verify": value}}],
    }
    (tmp_path / "config").write_text(json.dumps(config))
    with pytest.raises(ConfigError, match="insecure-skip-tls-verify must be true or false"):
        load_kubeconfig(tmp_path / "config")


def test_kubeconfigs_are_merged_and_the_first_counts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(name: str, server: str, current: str) -> Path:
        named = {"name": current, "context": {"cluster": "k"}}
        text = {
            "current-context": current,
            "contexts": [named],
            "clusters": [{"name": "k", "cluster": {"server": server}}],
        }
        file = tmp_path / name
        file.write_text(json.dumps(text))
        return file

    files = [write("a", "https://a", "one"), write("b", "https://b", "two"), tmp_path / "missing"]
    monkeypatch.setenv("KUBECONFIG", ":".join(map(str, files)))
    monkeypatch.setenv("HTTPS_PROXY", "proxy:3128")
    monkeypatch.setenv("NO_PROXY", "b,10.0.0.0/8")
    assert load_kubeconfig().servers == load_kubeconfig(context="two").servers == ("https://a",)
    assert load_kubeconfig().proxy == "http://proxy:3128" and load_kubeconfig(files[1]).proxy == ""
    with pytest.raises(ConfigError, match="did you mean 'two'"):
        load_kubeconfig(context="tow")


async def test_a_plugin_is_asked_once_and_again_when_its_token_is_refused(tmp_path: Path) -> None:
    plugin = tmp_path / "plugin"
    plugin.write_text(
        """#!/bin/sh
echo x >> "$COUNT"
printf '{"kind": "ExecCredential", "status": {"token": "%s-%s"}}' "$1" "$(wc -l < "$COUNT" | tr -d ' ')"
"""
    )
    plugin.chmod(0o755)
    user = {
        "exec": {
            "apiVersion": "client.authentication.k8s.io/v1",
            "command": "./plugin",
            "args": ["t"],
            "env": [{"name": "COUNT", "value": str(tmp_path / "count")}],
        }
    }
    seen: list[str] = []

    async def handler(request: web.Request) -> web.Response:
        seen.append(request.headers["Authorization"])
        return status(401, "Unauthorized") if len(seen) == 3 else web.json_response({})

    async with serving(handler) as url:
        file = tmp_path / "config"
        text = {"contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}], "current-context": "c"}
        text |= {"clusters": [{"name": "k", "cluster": {"server": url}}], "users": [{"name": "u", "user": user}]}
        file.write_text(json.dumps(text))
        async with HttpClient(load_kubeconfig(file)) as client:
            for _ in range(3):
                await client.get(PODS, "a", "n")
    assert seen == ["Bearer t-1", "Bearer t-1", "Bearer t-1", "Bearer t-2"]


async def test_a_token_file_is_read_again_when_it_is_refused(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("old\n")

    async def handler(request: web.Request) -> web.Response:
        good = request.headers["Authorization"] == f"Bearer {token.read_text().strip()}"
        return web.json_response({"good": True}) if good else status(401, "Unauthorized")

    async with serving(handler) as url, HttpClient(Connection((url,), token_file=str(token))) as client:
        assert await client.get(PODS, "a", "n") == {"good": True}
        token.write_text("new")
        assert await client.get(PODS, "a", "n") == {"good": True}


async def test_many_requests_at_once_and_one_given_up(tmp_path: Path) -> None:
    slow = asyncio.Event()

    async def handler(request: web.Request) -> web.Response:
        if request.path.endswith("/slow"):
            await slow.wait()
        return web.json_response({"path": request.path})

    async with serving(handler) as url, HttpClient(Connection((url,))) as client:
        waiting = asyncio.create_task(client.get(PODS, "slow", "n"))
        answers = await asyncio.gather(*(client.get(PODS, str(n), "n") for n in range(200)))
        assert [answer["path"].rpartition("/")[2] for answer in answers] == [str(n) for n in range(200)]
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        slow.set()


async def test_a_connection_that_was_in_use_at_the_close_is_not_kept():
    transports = []

    async def handler(request):
        transports.append(request.transport)
        await client.close()
        return web.json_response({})

    async with serving(handler) as url, HttpClient(Connection((url,))) as client:
        assert await client.get(PODS, "a", "n") == {}
        await until(transports[0].is_closing)


def test_without_a_loop_the_core_waits(tmp_path: Path) -> None:
    client = HttpClient(Connection(("http://127.0.0.1:1",)), wire=Blocking())
    with pytest.raises(ConnectionFailed, match="nothing listens there"):
        finish(client.get(PODS, "a", "n"))


def test_importing_the_client_imports_nothing_heavy() -> None:
    code = (
        "import sys, knarr, knarr.client; print([m for m in ('aiohttp', 'knarr._core', 'uvloop') if m in sys.modules])"
    )
    result = subprocess.run([sys.executable, "-S", "-c", code], capture_output=True, text=True, check=True, env={"PYTHONPATH": str(Path(__file__).parents[3] / "python")})  # fmt: skip # noqa: E501
    assert result.stdout.strip() == "[]"


@pytest.mark.parametrize("scheme", ["http", "socks5"])
async def test_a_proxy_is_asked_to_connect(scheme: str) -> None:
    """It is told the server's name, which only it may know."""
    asked: list[bytes] = []

    async def handler(request: web.Request) -> web.Response:
        return web.json_response({"path": request.path})

    async with serving(handler) as url:
        port = int(url.rpartition(":")[2])

        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if scheme == "http":
                asked.append((await reader.readuntil(b"\r\n\r\n")).split(b"\r\n")[0])
                writer.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            else:
                await reader.readexactly(3)
                writer.write(b"\x05\x00")
                asked.append((await reader.readexactly(5 + len("cluster.test") + 2))[5:-2])
                writer.write(b"\x05\x00\x00\x01" + bytes(6))
            server_reader, server_writer = await asyncio.open_connection("127.0.0.1", port)
            writers = (writer, server_writer)

            async def pipe(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
                while data := await source.read(1 << 16):
                    sink.write(data)
                for each in writers:
                    each.close()

            await asyncio.gather(pipe(reader, server_writer), pipe(server_reader, writer))

        proxy = await asyncio.start_server(relay, "127.0.0.1", 0)
        address = f"{scheme}://127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        async with proxy:
            async with HttpClient(Connection(("http://cluster.test:6443",), proxy=address)) as client:
                assert await client.get(PODS, "a", "n") == {"path": "/api/v1/namespaces/n/pods/a"}
            proxy.close()
    assert asked == [b"CONNECT cluster.test:6443 HTTP/1.1" if scheme == "http" else b"cluster.test"]


def test_a_pod_has_its_account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "fd00::1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "443")
    with pytest.raises(ConfigError, match="the mounted token is missing"):
        in_cluster(tmp_path)
    for name, text in (("token", "t"), ("ca.crt", "CA"), ("namespace", "shop\n")):
        (tmp_path / name).write_text(text)
    found = in_cluster(tmp_path)
    assert (found.servers, found.ca, found.namespace) == (("https://[fd00::1]:443",), b"CA", "shop")
    assert found.token_file == str(tmp_path / "token")


def test_an_https_proxy_is_rejected_without_showing_its_password() -> None:
    with pytest.raises(ConfigError, match=r'"https://\*\*\*@gate": only http://HOST:PORT and socks5://HOST:PORT'):
        HttpClient(Connection(("https://api",), proxy="https://user:secret@gate"))
