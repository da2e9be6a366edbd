"""Goal: when the host with the database, the leadership and the backups is lost, one command brings the site back
within a minute and says exactly which writes are lost, and those can be had if the host returns.
Method: three masters with real containers, each in a network namespace, and a real S3 server. The database appends rows
with a number and a time, and serves them. The host is lost as in a power cut: its link goes down and its processes die.
"""

import os
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import pytest
from knarr.agent.daemons.containerd import import_images
from knarr.conventions.node_leases import USUAL_INTERVAL_SECONDS, renewal_seconds_max
from knarr.kits.text.timestamps import seconds_or_zero

from tests.support.clusters import KNARR, Done, logs, run
from tests.support.host_clusters import cluster_of
from tests.support.hosts import HostCluster, hosts, ip
from tests.support.local_volumes import directory_of, running_pod, start, stateful_set, volume_command
from tests.support.nodes import joined
from tests.support.polling import eventually
from tests.support.s3_server import BUCKET, s3_server

DATA, LOG = "shop/data-db-0", "shop/log-db-0"
# A row's time is from after the row before was written, and from before it is written itself.
WRITER = (
    "httpd -p 8080 -h /data; n=$(tail -1 /data/rows | cut -d' ' -f1); while n=$((n + 1)); do"
    " read up rest </proc/uptime; echo $n $up >>/data/rows; echo $n >>/log/rows; usleep 20000; done"
)
UPTIME_STEP_SECONDS = 0.011
LOSS = re.compile(rf"{DATA}: the writes from (\S+) to (\S+) \(\w+\) are lost; backup \w+ \(frozen\) goes to node (\S+)")
RESCUE = re.compile(r"`knarr (volume restore data-db-0 -n shop --from \S+ --as data-db-0-old)`")


class Row(NamedTuple):
    number: int
    time: float


class Site(NamedTuple):
    lost: HostCluster
    survivor: HostCluster
    other: HostCluster
    backup_flags: list[str]


def rows_in(text: str) -> list[Row]:
    booted = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    return [Row(int(number), booted + float(up)) for number, up in map(str.split, text.splitlines())]


def succeeds(host: HostCluster, *arguments: str) -> Done:
    done = host.knarr(*arguments)
    assert done.code == 0, done.out + done.err + logs(host)
    return done


def set_link(host: HostCluster, state: str) -> None:
    ip("link", "set", f"v{host.namespace}", state)


def cut_power(host: HostCluster) -> None:
    pids = [*(each["pid"] for each in host.status()["roles"].values()), *host.tasks().values()]
    set_link(host, "down")
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@pytest.fixture
def site(tmp_path: Path, images: Path, password: str) -> Iterator[Site]:
    """The first master leads, makes the backups, and gets the database before the others join."""
    (folder := tmp_path / "s3").mkdir()
    with hosts(3) as [(namespace, address), *places], ExitStack() as stack:
        server = stack.enter_context(s3_server(folder, f"{address.rpartition('.')[0]}.1"))
        flags = [f"--volume-backup-dir=s3://{BUCKET}/volumes"]
        if password == "in a file":
            (tmp_path / "password").write_text("not beside the backups")
            flags.append(f"--volume-backup-password-file={tmp_path}/password")
        flags += [f"--{name.replace('_', '-')}={value}" for name, value in server.settings.items()]
        own = (*flags, "--volume-backup-retention=99")
        first = HostCluster(tmp_path / "node-1", address, 6443, "cri", own, namespace=namespace, hostname="node-1")
        stack.callback(first.down, "--purge")
        done = first.up()
        assert done.code == 0, done.err + logs(first)
        import_images(f"unix://{first.socket}", images)
        probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
        start(first, "shop", stateful_set("db", WRITER, ("data", "log"), readinessProbe=probe))
        first.ok("create", "service", "nodeport", "db", "-n", "shop", "--tcp=8080", "--node-port=30080")
        others = []
        for name, (namespace, address) in zip(("node-2", "node-3"), places, strict=True):
            others.append(stack.enter_context(joined(first, tmp_path / name, name, address, namespace, master=True)))
            import_images(f"unix://{others[-1].socket}", images)
        assert first.http("GET", "/knarr/v1/members")[1]["standing"]["leads"]
        yield Site(first, *others, flags)


def visit(host: HostCluster) -> list[Row]:
    page = run("curl", "-fsS", "--noproxy", "*", "--max-time", "2", f"http://{host.address}:30080/rows")
    assert page.code == 0, page.err
    return rows_in(page.out.rpartition("\n")[0])


def join_and_rescue(master: HostCluster, host: HostCluster, *role: str) -> list[int]:
    """Follow the hints for a host that has returned. Returns the numbers of the rows that it had."""
    succeeds(host, *succeeds(master, "token", "create", *role, "--print-join-command").out.split()[1:])
    rescue = eventually(lambda: RESCUE.search(master.knarr("status").err), step=1)[1]
    succeeds(master, *rescue.split())
    return [row.number for row in rows_in((directory_of(master, f"{DATA}-old") / "rows").read_text())]


def save_password(master: HostCluster) -> None:
    copy = volume_command(master, "password")
    done = run(*master.prefix, KNARR, "volume", "password", "--saved", "--data-dir", master.data_dir, stdin=copy)
    assert done.code == 0, done.err


@pytest.mark.parametrize("password", ["saved", "in a file"])
def test_one_command_brings_the_site_back_and_the_lost_rows_can_be_had(site: Site, password: str) -> None:
    lost, survivor, other, flags = site
    command = ("host", "remove", lost.node, "--restore")
    old = directory_of(survivor, DATA) / "rows"
    eventually(lambda: visit(other))
    if password == "saved":
        save_password(lost)
    assert "frozen" in volume_command(lost, "backup", DATA)
    assert "its agent answers" in survivor.knarr(*command, *flags).err
    servers = [each.pid("server") for each in (survivor, other)]
    backed_up = len(visit(other))
    eventually(lambda: len(visit(other)) > backed_up + 50)

    cut_power(lost)
    lost_at = time.time()
    done = survivor.knarr(*command, *flags)
    print(done.out + done.err)
    assert done.code == 0, logs(survivor)
    served = eventually(lambda: visit(other))
    print(f"the site was down for {time.time() - lost_at:.1f} s")
    assert time.time() - lost_at < 60
    assert [each.pid("server") for each in (survivor, other)] == servers

    # Every row from before the period is there, and every lost row is from within it.
    match = LOSS.search(done.out)
    assert match and running_pod(survivor, "shop", "db-0")["spec"]["nodeName"] == match[3]
    began, ended = seconds_or_zero(match[1]), seconds_or_zero(match[2])
    written = rows_in(old.read_text())
    kept = [row for row in served if row.time < lost_at]
    missing = written[len(kept) :]
    assert [row.number for row in served] == list(range(1, len(served) + 1)) and len(missing) > 50
    assert kept[-1].time <= began <= missing[1].time + UPTIME_STEP_SECONDS
    assert missing[-1].time <= ended <= missing[-1].time + renewal_seconds_max(USUAL_INTERVAL_SECONDS) + 2
    print(f"the last kept row, {kept[-1].number}, is from {began - kept[-1].time:.3f} s before the period")
    print(f"the last lost row, {missing[-1].number}, is from {ended - missing[-1].time:.1f} s before its end")

    assert f"{survivor.node} makes the backups" in done.out and "volume-backup-retention: 99" in done.out
    assert "frozen" in volume_command(other, "backup", LOG)
    assert ("volume password --saved" in survivor.knarr("status").out) == (password == "beside the backups")
    assert other.status()["volumeBackups"]["masters"] == [survivor.node]
    pod = running_pod(survivor, "shop", "db-0")["metadata"]["uid"]
    assert "restoring" not in succeeds(survivor, *command, *flags).out
    assert running_pod(survivor, "shop", "db-0")["metadata"]["uid"] == pod

    # The host returns. Its owner follows the hints.
    set_link(lost, "up")
    started = lost.knarr("up", "--detach")
    assert started.code == 1 and "was removed" in started.err and "knarr join" in started.err
    assert rows_in(old.read_text())[-1].number == written[-1].number
    assert join_and_rescue(survivor, lost, "--master") == [row.number for row in written]
    assert len(visit(other)) > len(served)


@pytest.mark.parametrize(("masters", "nodes"), [(1, 1), (3, 0)])
def test_a_host_that_was_only_cut_off_keeps_all_its_rows(
    tmp_path: Path, images: Path, masters: int, nodes: int
) -> None:
    flags = (f"--volume-backup-dir={tmp_path}/backups",)
    with cluster_of(tmp_path, images, masters=masters, nodes=nodes, flags=flags) as [master, *others, lost]:
        command = ("host", "remove", lost.node, "--restore")
        master.ok("cordon", *(each.node for each in (master, *others)))
        start(master, "shop", stateful_set("db", WRITER, ("data", "log"), ports=[{"containerPort": 8080}]))
        master.ok("uncordon", *(each.node for each in (master, *others)))
        old = directory_of(master, DATA) / "rows"
        volume_command(master, "backup", DATA)

        # Without knarr's processes, its containers still run.
        for role in lost.status()["roles"].values():
            os.kill(role["pid"], signal.SIGKILL)
        assert "its pod shop/db-0 answers" in master.knarr(*command, "--force").err
        succeeds(lost, "up", "--detach")

        set_link(lost, "down")
        pack = max((tmp_path / "backups" / LOG / "data").rglob("*/*"), key=lambda each: each.stat().st_size)
        whole = pack.read_bytes()
        pack.write_bytes(bytes([whole[0] ^ 1]) + whole[1:])
        assert f"{LOG} cannot be restored" in master.knarr(*command).err
        pack.write_bytes(whole)
        hint = f"knarr {' '.join(command)}"
        eventually(lambda: hint in master.knarr("status").err, step=2)
        eventually(
            lambda: hint in run(*master.prefix, KNARR, "why", "-A", KUBECONFIG=str(master.kubeconfig)).out, step=2
        )

        arguments = [*master.prefix, KNARR, *command, "--data-dir", master.data_dir]
        with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True) as first:
            assert f"host {lost.node} removed\n" in first.stdout
            first.kill()
        again = succeeds(master, *command).out
        assert LOSS.search(again) and "pod shop/db-0 is ready" in again

        set_link(lost, "up")
        eventually(lambda: "knarr join" in lost.knarr("status").err, step=1)
        last = rows_in(old.read_text().rpartition("\n")[0])[-1].number
        assert join_and_rescue(master, lost, *(["--master"] if masters > 1 else []))[-1] >= last
