"""Goal: after all masters are lost, a scheduled backup brings the cluster back, and the old nodes return with their
pods still running. Method: hollow masters and a node with real containers, each in a network namespace. The masters'
processes are killed and their directories deleted."""

import io
import os
import shutil
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from knarr.agent.daemons.containerd import import_images
from knarr.cluster.backup import backup_state
from knarr.cluster.config import load
from knarr.kits.crypto import age

from tests.support.clusters import KNARR, eventually, logs, run
from tests.support.etcds import etcd
from tests.support.hosts import HostCluster, hosts

SLEEP = ("--image=knarr.dev/busybox:1", '--overrides={"spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 0}}')


def knarr(host: HostCluster, *arguments: str | Path) -> str:
    done = host.knarr(*arguments)
    assert done.code == 0, done.err + logs(host)
    return done.out


def join(master: HostCluster, host: HostCluster, *flags: str) -> None:
    kind = ["--master"] if host.node.startswith("m") else []
    words = knarr(master, "token", "create", "--print-join-command", *kind).split()[1:]
    knarr(host, *words, "--node-name", host.node, "--runtime", host.runtime, *flags)


def start_pod(master: HostCluster, name: str) -> None:
    master.ok("run", name, *SLEEP, "--", "sleep", "86400")
    master.ok("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=120s")


def lose(masters: list[HostCluster]) -> None:
    for role in [role for master in masters for role in master.status()["roles"].values()]:  # supervisors first
        os.kill(role["pid"], signal.SIGKILL)
    for each in (master.data_dir for master in masters):
        eventually(lambda each=each: shutil.rmtree(each, ignore_errors=True) or not each.exists())


@pytest.mark.parametrize(("store", "address"), [("embedded", "old"), ("etcd", "new")])
def test_old_nodes_return_with_their_pods(tmp_path: Path, images: Path, store: str, address: str) -> None:
    names = ("m1", "m2", "m3", "n1")
    with hosts(len(names)) as places, ExitStack() as stack:
        first, second, third, node = everyone = [
            HostCluster(tmp_path / name, ip, 6443, "cri" if name == "n1" else "hollow", node=name, namespace=namespace)
            for name, (namespace, ip) in zip(names, places, strict=True)
        ]
        bridge = [(f"{first.address.rpartition('.')[0]}.1", ())]
        on_etcd = stack.enter_context(etcd(tmp_path / "etcd", bridge)) if store == "etcd" else None
        for host in everyone:
            stack.callback(lambda host=host: host.data_dir.exists() and host.down("--purge"))
        recipient = run(KNARR, "snapshot", "keygen", tmp_path / "key").out.strip()
        first.flags = (f"--snapshot-recipients={recipient}", *(on_etcd.flags if on_etcd else ()))
        done = first.up()
        assert done.code == 0, done.err
        join(first, node)
        import_images(f"unix://{node.socket}", images)
        first.ok("create", "secret", "generic", "kept", "--from-literal=a=b")
        start_pod(first, "before")
        tasks = node.tasks()

        # A master that joined makes the backup, so it must have inherited the public key.
        masters = [first, second] if address == "new" else [first, third, second]
        for host in masters[1:-1]:
            join(first, host)
        join(first, second, f"--snapshot-dir={tmp_path}/backups", "--snapshot-schedule-cron=@every 20s")
        made = eventually(lambda: backup_state.read(load(str(second.data_dir))).backups, step=1)[-1]
        backup = shutil.copy(made.path, tmp_path / "backup")
        assert made.path.endswith(".tar.age")
        start_pod(first, "after")
        lose(masters)

        new = third if address == "new" else second
        own = ("--node-name=m4", f"--node-ip={new.address}", "--runtime=hollow")
        done = new.knarr("snapshot", "restore", backup, "--identity", tmp_path / "key", "--take-over", *own)
        assert done.code == 0 and ("nodes look for a master" in done.err) == (address == "new"), done.err
        if on_etcd:
            target = ("--to", on_etcd.url, *on_etcd.files, "--store-prefix=/restored")
            done = run(*new.prefix, KNARR, "store", "copy", "--from", new.data_dir, *target)
            assert done.code == 0, done.err
        knarr(new, "up", "--detach")
        if address == "new":
            join(new, node)

        eventually(lambda: node.tasks() == tasks, step=1)  # the same processes, without those of the later pod
        assert new.json("get", "secret", "kept")["data"] == {"a": "Yg=="}
        assert new.ok("exec", "before", "--", "echo", "alive") == "alive\n"
        assert new.json("get", "pod", "before")["status"]["containerStatuses"][0]["restartCount"] == 0
        start_pod(new, "next")
        if address == "old":
            new.ok("delete", "nodes", "m1", "m2", "m3")
            join(new, first)
        assert tasks.items() <= node.tasks().items()


@pytest.mark.parametrize("size", [0, 1, 64 << 10, (192 << 10) + 1])
def test_the_program_age_reads_and_writes_the_same_files(tmp_path: Path, size: int) -> None:
    def output(*command: str | Path, given: bytes = b"") -> bytes:
        return subprocess.run(command, input=given, capture_output=True, check=True).stdout

    content, key = os.urandom(size), tmp_path / "key"
    if size == 1:
        assert output(KNARR, "snapshot", "keygen", key) == output("age-keygen", "-y", key)
    else:
        output("age-keygen", "-o", key)
    recipient = output("age-keygen", "-y", key).decode().strip()
    file = io.BytesIO()
    age.encrypt(lambda plain: plain.write(content), file, [age.recipient_of(age.new_identity()), recipient])
    assert output("age", "--decrypt", "--identity", key, given=file.getvalue()) == content
    encrypted = output("age", "--recipient", recipient, given=content)
    with age.decrypted(io.BytesIO(encrypted), age.parse_identities(key.read_text())) as plain:
        assert plain.read() == content
