"""Workloads with local volumes on clusters of real containers, and what their directories hold."""

import hashlib
import json
import os
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.support.clusters import logs
from tests.support.hosts import HostCluster
from tests.support.polling import eventually

IDLE = "exec sleep 86400"
# Each round writes one number to two files, first to `a`. A copy of one moment has b <= a <= b + 1.
COUNTER = "n=$(tail -1 {b} 2>/dev/null); while n=$((n + 1)); do echo $n >>{a}; echo $n >>{b}; usleep 5000; done"


def stateful_set(
    name: str,
    command: str = IDLE,
    claims: Sequence[str] = ("data",),
    annotations: dict[str, str] | None = None,
    **container: Any,
) -> str:
    """One pod NAME-0, with the claim CLAIM-NAME-0 at /CLAIM."""
    mounts = [{"name": claim, "mountPath": f"/{claim}"} for claim in claims]
    container |= {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", command], "volumeMounts": mounts}
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    spec = {
        "selector": {"matchLabels": {"app": name}},
        "template": {
            "metadata": {"labels": {"app": name}, "annotations": annotations or {}},
            "spec": {"terminationGracePeriodSeconds": 0 if command == IDLE else 1, "containers": [container]},
        },
        "volumeClaimTemplates": [{"metadata": {"name": claim}, "spec": claim_spec} for claim in claims],
    }
    return json.dumps({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": spec})


def start(master: HostCluster, namespace: str, manifest: str) -> dict[str, Any]:
    """Apply a `stateful_set`, and return its running pod."""
    master.http("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    master.ok("apply", "-n", namespace, "-f", "-", stdin=manifest)
    return running_pod(master, namespace, f"{json.loads(manifest)['metadata']['name']}-0")


def running_pod(master: HostCluster, namespace: str, name: str) -> dict[str, Any]:
    def find() -> dict[str, Any]:
        code, pod = master.http("GET", f"/api/v1/namespaces/{namespace}/pods/{name}")
        assert code == 200 and pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"], pod
        return pod

    return eventually(find)


def persistent_volume(master: HostCluster, claim: str) -> dict[str, Any]:
    namespace, name = claim.split("/")
    _, found = master.http("GET", f"/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")
    return master.http("GET", f"/api/v1/persistentvolumes/{found['spec']['volumeName']}")[1]


def directory_of(master: HostCluster, claim: str) -> Path:
    return Path(persistent_volume(master, claim)["spec"]["local"]["path"])


def volume_command(master: HostCluster, *arguments: str) -> str:
    """The output of `knarr volume`, which must succeed."""
    done = master.knarr("volume", *arguments)
    assert done.code == 0, done.out + done.err + logs(master)
    return done.out


def volume_error(master: HostCluster, *arguments: str) -> str:
    done = master.knarr("volume", *arguments)
    assert done.code == 1 and "Traceback" not in done.err, done.out + done.err
    return done.err


def listed(master: HostCluster, *arguments: str) -> Any:
    return json.loads(volume_command(master, "list", "-o", "json", *arguments))


def fill(directory: Path) -> None:
    """Create files of every kind that a copy could get wrong."""
    (directory / "sub").mkdir(0o750)
    (plain := directory / "sub" / "plain").write_bytes(os.urandom(300_000))
    os.chown(plain, 1234, 5678)
    plain.chmod(0o4750)
    os.setxattr(plain, "user.note", b"kept")
    os.link(plain, directory / "hard")
    (directory / "link").symlink_to("/etc/passwd")
    os.mkfifo(directory / "fifo")
    (directory / os.fsdecode(b"not-utf-8-\xff")).write_bytes(b"")
    with (directory / "sparse").open("wb") as sparse:
        sparse.write(b"start")
        sparse.seek(32 << 20)
        sparse.write(b"end")
    os.chown(directory, 999, 998)
    directory.chmod(0o700)


def contents(directory: Path) -> dict[str, Any]:
    """Everything about a tree that a copy must keep, by relative path."""
    found = {}
    for path in (directory, *directory.rglob("*")):
        status = path.lstat()
        facts: dict[str, Any] = {"mode": oct(status.st_mode), "owner": (status.st_uid, status.st_gid)}
        if stat.S_ISREG(status.st_mode):
            facts["digest"] = hashlib.sha256(path.read_bytes()).hexdigest()
            facts["links"], facts["modified"] = status.st_nlink, status.st_mtime_ns
            facts["is_sparse"] = status.st_blocks * 512 < status.st_size // 2
            facts["attributes"] = {name: os.getxattr(path, name) for name in os.listxattr(path)}
        elif stat.S_ISLNK(status.st_mode):
            facts["target"] = os.readlink(path)
        found[str(path.relative_to(directory))] = facts
    return found


def numbers(file: Path) -> list[int]:
    return list(map(int, file.read_text().split()))
