"""Goal: a running cluster reports its faults by itself, and keeps the URLs secret. Method: hollow hosts, and receivers
on loopback."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from knarr.cluster.config import load
from knarr.cluster.supervision import notifier_memory
from knarr.status.delivery_status import delivery_findings

from tests.cluster.hosts.test_masters import Group, address, voters
from tests.cluster.hosts.test_masters import group as group
from tests.support.clusters import KNARR, Cluster, cluster, eventually, run
from tests.support.message_receiver import receiving_messages

MESSAGE_SECONDS_MAX = 360


def test_a_fault_is_reported_and_no_output_has_a_url(tmp_path: Path) -> None:
    mail = tmp_path / "mail"
    with receiving_messages() as chat, receiving_messages() as monitor:
        flags = ["--notify-url", f"http://{chat.address}/s3cret", "--notify-command", f"tee -a {mail}"]
        flags += ["--heartbeat-url", f"http://{monitor.address}/s3cret"]
        with cluster(tmp_path, address("m1"), "hollow", *flags) as host:
            host.ok("create", "ingress", "shop", "--rule=shop.example/*=absent:80")
            [message] = eventually(lambda: chat.messages, MESSAGE_SECONDS_MAX)
            assert "FAULT MissingService: Service default/absent" in message
            eventually(lambda: mail.exists() and mail.read_text() == message)
            assert monitor.requests

            monitor.body = b"OK (not found)"
            tried = run(KNARR, "notify", "test", "--data-dir", host.data_dir)
            assert tried.code == 1
            assert tried.out.splitlines() == [
                "notify-url      ok",
                "notify-command  ok",
                "heartbeat-url   FAILED: the service has no such check",
            ]
            assert "this is a test" in chat.messages[1]
            changed = tmp_path / "changed.yaml"
            changed.write_text(f"notify-url: http://{chat.address}/other\n")
            changed.chmod(0o600)
            outdated = run(KNARR, "notify", "test", "--data-dir", host.data_dir, "--config", changed)
            assert (outdated.code, outdated.out) == (1, "") and "has another notify-url" in outdated.err
            assert host.http("GET", "/knarr/v1/notifier")[0] == 200
            assert host.fails("get", "--raw", "/knarr/v1/notifier", "--as", "tenant")

            shown = [
                tried.err,
                str(host.status()),
                *(host.ok("get", "--raw", each) for each in ("/flagz", "/knarr/v1/notifier")),
            ]
            shown += [Path(f"/proc/{host.pid(role)}/cmdline").read_text() for role in ("supervisor", "server", "agent")]
            assert [each for each in shown if "s3cret" in each] == []
            files = [each for each in host.data_dir.rglob("*") if each.is_file() and b"s3cret" in each.read_bytes()]
            assert {each.name: each.stat().st_mode & 0o777 for each in files} == {
                "config.json": 0o600,
                "config.copy": 0o600,
            }


def crash(host: Cluster) -> None:
    for pid in [host.pid(role) for role in ("supervisor", "server", "controllers", "agent")]:
        os.kill(pid, signal.SIGKILL)


def test_the_last_master_reports_a_lost_majority_and_the_first_its_end(group: Group) -> None:
    first, second, third = (group.of(name) for name in ("m1", "m2", "m3"))
    with receiving_messages() as chat:
        flags = ("--notify-url", f"http://{chat.address}/topic")
        first.restart(*flags)
        for name in ("m2", "m3"):
            assert group.join(name, "--master", *flags, token="master_token").code == 0
        eventually(lambda: voters(first) == {"m1", "m2", "m3"})
        config = load(str(third.data_dir))
        eventually(lambda: notifier_memory.read_of_host(config))
        assert delivery_findings(config) == []

        crash(first)
        crash(second)
        [message] = eventually(lambda: chat.messages, MESSAGE_SECONDS_MAX)
        assert message.startswith("knarr on m3: 1 new fault\nFAULT NoMajority"), message

        with ThreadPoolExecutor() as pool:
            assert [each.code for each in pool.map(Cluster.up, (first, second))] == [0, 0]
        [end] = eventually(lambda: chat.messages[1:], MESSAGE_SECONDS_MAX)
        assert end.startswith("knarr on m1: 1 fault resolved\nRESOLVED NoMajority"), end
