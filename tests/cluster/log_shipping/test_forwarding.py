"""Goal: every stored line reaches each receiver, whatever fails on the way. Method: a store with its shippers, and the
real receivers; a scripted one for the responses that those never give."""

import asyncio
import base64
import random
import time
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from aiohttp import web
from knarr.agent.log_store import shipping
from knarr.agent.log_store.shipping_transports import retry_after_seconds
from knarr.agent.log_store.sources import LogSource
from knarr.logs.settings import LogEndpoint, LogSettings

from tests.cluster.log_shipping.receivers import PASSWORD, START, Node, certificates, source, tls_proxy
from tests.support.polling import until

WEB = source(image="web:1", attempt=2, owners=("ReplicaSet/web-5d9", "Deployment/web"), labels={"app": "web", "e": ""})
METADATA = {
    "host": "a",
    "namespace_name": "shop",
    "pod_name": "web",
    "pod_id": "shop.web",
    "container_name": "main",
    "container_image": "web:1",
    "workload": "Deployment/web",
}


def forward(*endpoints):
    return LogSettings(forward=endpoints)


def numbered(start, stop):
    return [f"line {number}" for number in range(start, stop)]


async def test_forward_events_have_the_time_the_text_and_the_metadata(node, collector):
    texts = ["", "é" * 16, "x" * 300, "x" * 70_000]
    node.write(WEB, [*texts, b"\xff\r", "y" * (2 << 20)], "stderr")
    node.write(LogSource(component="agent"), ["own"])
    async with node.shipping(forward(replace(collector.endpoint, tag="prod"))):
        await until(lambda: node.count() == 7)
    *ordinary, binary, long, own = collector.events()
    common = {"fluent.tag": "prod", "stream": "stderr", "kubernetes": METADATA | {"labels": WEB.labels}}
    assert ordinary == [{"time": START + 1000 * index, "log": text, **common} for index, text in enumerate(texts)]
    assert (binary["log"], base64.b64decode(binary["knarr.base64"])) == ("\ufffd\r", b"\xff\r")
    assert (len(long["log"]), long["knarr.truncated"]) == (1 << 20, True)
    assert (own["knarr.component"], own["kubernetes"]) == ("agent", {"host": "a"})


async def test_otlp_records_have_both_kinds_of_attributes(node, victoria):
    node.write(WEB, ["hello"])
    node.write(source(pod="many", labels={"x" * 200 + "/a": "b"} | {f"k{n}": "v" for n in range(2000)}), ["labels"])
    endpoint = replace(victoria.endpoint, url=f"{victoria.endpoint.url}/insert/opentelemetry/v1/logs")
    async with node.shipping(forward(endpoint)):
        await until(lambda: node.count() == 2)
    row, many = await until(lambda: len(rows := victoria.rows("*")) == 2 and rows)
    assert (row["_msg"], row["log.iostream"], row["service.name"], many["_msg"]) == ("hello", "stdout", "web", "labels")
    assert {name: value for name, value in row.items() if name.startswith(("k8s.", "kubernetes."))} == {
        **{f"kubernetes.{name}": value for name, value in METADATA.items()},
        "kubernetes.labels.app": "web",
        "k8s.pod.label.app": "web",
        "k8s.node.name": "a",
        "k8s.namespace.name": "shop",
        "k8s.pod.name": "web",
        "k8s.pod.uid": "shop.web",
        "k8s.container.name": "main",
        "k8s.container.restart_count": "2",
        "k8s.replicaset.name": "web-5d9",
        "k8s.deployment.name": "web",
    }


async def test_an_outage_loses_nothing_and_holds_up_no_other_receiver(node, collector, victoria):
    node.write(WEB, numbered(0, 10))
    async with node.shipping(LogSettings(store=victoria.endpoint, forward=(collector.endpoint,))):
        await until(lambda: node.count() == node.count(receiver=1) == 10)
        collector.kill()
        node.write(WEB, numbered(10, 9000))  # several batches
        await until(lambda: node.count() == 9000 and node.failures() == "connection refused")
        assert [failure.critical for failure in node.health.failures.values()] == [False]
        collector.start()
        await until(lambda: node.count(receiver=1) == 9000 and not node.failures())
    assert collector.texts() == numbered(0, 9000)


async def test_a_restart_continues_at_the_saved_position_or_begins_anew_without_one(node, collector):
    for start in (0, 10):
        node.write(WEB, numbered(start, start + 10))
        async with node.shipping(forward(collector.endpoint)):
            await until(node.count)
    assert collector.texts() == numbered(0, 20)
    (position,) = (node.directory / "positions").iterdir()
    position.write_bytes(position.read_bytes()[:5])
    async with node.shipping(forward(collector.endpoint)):
        await until(node.count)
    assert collector.texts() == numbered(0, 20) * 2


async def test_forward_over_tls_checks_the_server_and_shows_a_client_certificate(node, collector, tmp_path):
    certificates(tmp_path)
    node.write(WEB, ["secret"])
    async with tls_proxy(tmp_path, collector.port) as port:
        url, client = f"forward+tls://127.0.0.1:{port}", "cert-file=tls.crt,key-file=tls.key"
        for text, failure in (
            (f"{url},{client}", "its certificate is not valid"),
            (f"forward+tls://localhost:{port},ca-file=ca.crt,{client}", "Hostname mismatch"),
            (f"{url},ca-file=ca.crt", ""),
            (f"{url},ca-file=gone", "cannot be read"),
        ):
            async with node.shipping(forward(LogEndpoint.parse(text, str(tmp_path)))):
                assert failure in await until(node.failures)
        assert collector.texts() == []
        async with node.shipping(forward(LogEndpoint.parse(f"{url},ca-file=ca.crt,{client}", str(tmp_path)))):
            await until(node.count)
    assert collector.texts() == ["secret"]


async def test_a_corrected_password_needs_no_restart_and_neither_one_is_logged(node, victoria, caplog):
    file = victoria.directory / "logs.auth"
    file.write_text("knarr:hunter2")
    node.write(WEB, ["kept"])
    async with node.shipping(LogSettings(store=victoria.endpoint)):
        assert await until(node.failures) == "it responded with HTTP status 401"
        file.write_text(f"knarr:{PASSWORD}")
        await until(lambda: node.count() == 1 and not node.failures())
    assert "401" in caplog.text and not any(word in caplog.text for word in ("hunter2", PASSWORD, "Basic"))


async def test_nothing_is_dropped_when_a_wrong_url_gets_400_for_everything(node, victoria):
    node.write(WEB, ["kept"])
    async with node.shipping(forward(replace(victoria.endpoint, url=f"{victoria.endpoint.url}/wrong"))):
        await until(lambda: node.count("failures") > 1)
        assert (node.failures(), node.count("rejected")) == ("it responded with HTTP status 400", 0)


@asynccontextmanager
async def otlp_receiver(respond):
    """respond: gets the request and its body."""

    async def handle(request):
        return respond(request, await request.read())

    application = web.Application()
    application.router.add_post("/v1/logs", handle)
    runner = web.AppRunner(application)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield LogEndpoint(f"http://127.0.0.1:{runner.addresses[0][1]}")
    finally:
        await runner.cleanup()


async def test_only_the_lines_that_a_receiver_rejects_are_dropped_and_counted(node, monkeypatch):
    accepted = []

    def respond(_request, body):
        if len(body) > 4000 or b"poison" in body:
            return web.Response(status=413 if len(body) > 4000 else 400)
        accepted.append(body)
        return web.Response()

    node.write(WEB, [*numbered(0, 100), "poison", *numbered(100, 400), "poison"])
    async with otlp_receiver(respond) as endpoint, node.shipping(forward(endpoint)):
        assert await until(node.failures) == "it rejects some lines: it responded with HTTP status 400"
        assert (node.count(), node.count("rejected"), b"".join(accepted).count(b"line ")) == (400, 2, 400)
        monkeypatch.setattr(shipping, "REJECTION_SHOWN_SECONDS", 0)
        node.write(WEB, ["poison", "after"])
        await until(lambda: node.count() == 401 and not node.failures())


async def test_the_rejected_lines_of_one_namespace_cost_another_none(node, monkeypatch):
    monkeypatch.setattr(shipping, "_SPLITS_MAX", 2)
    for line in numbered(0, 5):
        node.write(source("noisy", "flood"), ["poison"] * 4)
        node.write(WEB, [line])
    async with (
        otlp_receiver(lambda _, body: web.Response(status=400 if b"poison" in body else 200)) as endpoint,
        node.shipping(forward(endpoint)),
    ):
        await until(lambda: node.count() + node.count("rejected") == 25)
        assert node.count() == 5


@pytest.mark.parametrize("status", [302, 404, 429, 500, 503])
async def test_other_errors_are_retried_and_a_partial_success_is_counted(node, tmp_path, status):
    requests = []

    def respond(request, body):
        requests.append((request.headers["x-api-key"], body))
        if len(requests) < 3:
            return web.Response(status=status, headers={"location": "/elsewhere"})
        return web.Response(body=b"\x0a\x02\x08\x01")  # partial_success {rejected_log_records: 1}

    (tmp_path / "headers").write_text("\ufeffX-Api-Key:  key \r\n\r\n")
    node.write(WEB, numbered(0, 3))
    async with (
        otlp_receiver(respond) as endpoint,
        node.shipping(forward(replace(endpoint, headers_file=str(tmp_path / "headers")))),
    ):
        await until(node.count)
    assert (node.count(), node.count("rejected"), node.count("failures")) == (2, 1, 2)
    assert requests == [("key", requests[0][1])] * 3


async def test_a_partial_success_with_a_long_message_is_counted(node):
    # partial_success {rejected_log_records: 1, error_message: 16,384 bytes}
    response = b"\x0a\x86\x80\x01\x08\x01\x12\x80\x80\x01" + b"x" * 16384
    node.write(WEB, numbered(0, 3))
    async with otlp_receiver(lambda *_: web.Response(body=response)) as endpoint, node.shipping(forward(endpoint)):
        await until(node.count)
    assert (node.count(), node.count("rejected")) == (2, 1)


async def test_a_retry_is_not_sent_before_the_time_that_the_receiver_names(node):
    times = []

    def respond(_request, _body):
        times.append(time.monotonic())
        return web.Response(status=429, headers={"Retry-After": "1"}) if len(times) == 1 else web.Response()

    node.write(WEB, ["kept"])
    async with otlp_receiver(respond) as endpoint, node.shipping(forward(endpoint)):
        await until(node.count)
    assert times[1] - times[0] >= 1


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("7", 7),
        ("9" * 5000, 300),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 20),
        ("Thu Jan  1 00:02:00 1970", 20),
        ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
        *((invalid, 0) for invalid in ("", "-1", "nan", "soon", "\u00b2")),
    ],
    ids=lambda value: str(value)[:30],
)
def test_retry_after_is_seconds_or_a_date_and_at_most_five_minutes(header, seconds):
    assert retry_after_seconds(header, now=100) == seconds


@pytest.mark.parametrize(
    ("response", "failure"),
    [
        (b"", "without an acknowledgement"),
        (b"\x81\xa3ack\xa5other", "without an acknowledgement"),
        (b"\x92\xa4HELO\x80", "shared key"),
    ],
)
async def test_a_forward_batch_counts_as_sent_only_with_its_acknowledgement(node, response, failure):
    ids = []

    async def serve(reader, writer):
        try:
            await reader.readuntil(b"chunk")
            ids.append((await reader.readexactly(25))[1:])
            writer.write(response)
        finally:
            writer.close()

    node.write(WEB, ["kept"])
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        endpoint = LogEndpoint(f"forward://127.0.0.1:{server.sockets[0].getsockname()[1]}")
        async with node.shipping(forward(endpoint)):
            assert failure in await until(node.failures)
    assert node.count() == 0 and not (node.directory / "positions").exists()
    assert len(base64.b64decode(ids[0], validate=True)) == 16


async def test_lines_that_retention_removes_before_they_are_sent_are_counted(tmp_path, collector):
    node, noise = Node(tmp_path / "node", max_bytes=256 << 10), random.Random(1)
    for _ in range(20):
        node.write(WEB, [noise.randbytes(200).hex() for _ in range(200)])
    collector.kill()
    async with node.shipping(forward(collector.endpoint)):
        await until(lambda: node.count("failures") > 1)
        collector.start()
        await until(lambda: node.count() + node.count("lost") == 4000)
    assert 0 < node.count() == len(collector.texts()) < 4000
    node.store.close()
