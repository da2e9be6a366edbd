"""A cluster of real containers in network namespaces, with pods that serve their own names over HTTP."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from tests.support.clusters import eventually, logs, run
from tests.support.hosts import HostCluster, hosts
from tests.support.nodes import joined

IMAGE = "knarr.dev/busybox:1"
SERVE = "mkdir /www; hostname >/www/index.html; exec httpd -f -p 8080 -h /www"


@contextmanager
def nodes(folder: Path, images: Path, count: int, *flags: str) -> Iterator[list[HostCluster]]:
    """Start a master with these flags, and join the other hosts."""
    with ExitStack() as stack:
        (namespace, address), *others = stack.enter_context(hosts(count))
        master = HostCluster(folder / "n0", address, 6443, "cri", flags, node="n0", namespace=namespace)
        stack.callback(master.down, "--purge")
        done = master.up()
        assert done.code == 0, done.err + logs(master)
        made = [master]
        for number, (namespace, address) in enumerate(others, 1):
            made.append(stack.enter_context(joined(master, folder / f"n{number}", f"n{number}", address, namespace)))
        done = master.knarr("image", "load", images)
        assert done.code == 0, done.err
        yield made


def disable(master: HostCluster, parts: str) -> None:
    master.restart("--disable", parts)


def create_pod(master: HostCluster, name: str, node: str = "n0", host_port: int = 0, **spec: Any) -> None:
    ports = [{"containerPort": 8080, "hostPort": host_port}]
    container = {"name": "c", "image": IMAGE, "command": ["sh", "-c", SERVE], "ports": ports}
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container]} | spec
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}
    master.ok("create", "-f", "-", stdin=json.dumps(pod))


def start_pod(master: HostCluster, name: str, node: str = "n0", host_port: int = 0, **spec: Any) -> str:
    """Returns the pod's address."""
    create_pod(master, name, node, host_port, **spec)
    master.ok("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=120s")
    return str(master.json("get", "pod", name)["status"]["podIP"])


def isolate(master: HostCluster, pod: str) -> None:
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": pod}}
    master.ok("create", "-f", "-", stdin=json.dumps(policy | {"spec": {"podSelector": {"matchLabels": {"app": pod}}}}))


def await_response(master: HostCluster, pod: str, host: str, expected: str) -> None:
    """Wait until a pod gets this response from port 8080 of a host; "" for none."""
    command = ("exec", pod, "--", "sh", "-c", f"timeout 3 wget -qO- http://{host}:8080; echo .")
    eventually(lambda: master.kubectl(*command).out.replace("\n", "") == f"{expected}.", step=1)


def await_status(master: HostCluster, text: str, present: bool = True) -> None:
    def printed() -> str:
        done = master.knarr("status")
        return done.out + done.err

    eventually(lambda: (text in printed()) == present, step=3)


def shell(host: HostCluster, script: str) -> str:
    return run(*host.prefix, "sh", "-c", script).out
