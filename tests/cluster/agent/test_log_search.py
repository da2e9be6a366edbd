"""Goal: the searches of docs/guides/logs.md work through a master, for pods on several hosts and after the pods are
gone, and a stopped node is named. Method: three hosts with real containers; the page's examples run as they are
written."""

import json
import os
import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from tests.support.clusters import KNARR, ROOT, eventually, logs, run
from tests.support.hosts import HostCluster, hosts
from tests.support.nodes import joined

NODES = ("a", "b", "c")
# A container prints what is appended to /tmp/log, so that the test decides the order of lines.
ECHO = "touch /tmp/log; exec tail -n +1 -f /tmp/log"


def example(language, containing):
    """The command or the Python example of the manual with this text."""
    blocks = re.findall(rf"^```{language}\n(.*?)^```", (ROOT / "docs" / "guides" / "logs.md").read_text(), re.M | re.S)
    candidates = blocks if language == "python" else "".join(blocks).splitlines()
    return next(each for each in candidates if containing in each)


def pod_spec(node, script, restart):
    container = {"name": "c", "image": "knarr.dev/busybox:1", "command": ["sh", "-c", script]}
    return {"nodeName": node, "containers": [container], "terminationGracePeriodSeconds": 0, "restartPolicy": restart}


def knarr(master, command):
    return run(KNARR, *shlex.split(command, comments=True)[1:], KUBECONFIG=str(master.kubeconfig))


def output(master, command):
    done = knarr(master, command)
    assert done.code == 0, done.err
    return done.out.splitlines()


def say(master, node, text):
    """Print a line in the node's web pod, and wait until it is stored."""
    master.ok("exec", "-n", "shop", f"web-{node}", "--", "sh", "-c", f"echo {shlex.quote(text)} >> /tmp/log")
    eventually(lambda: text in output(master, f"knarr logs -n shop web-{node} --node {node}"))


@contextmanager
def following(master, command, directory):
    """Yields functions that read the complete lines of its output, and its errors."""
    out, err = directory / "out", directory / "err"
    with out.open("w") as stdout, err.open("w") as stderr:
        words, environment = shlex.split(command, comments=True), os.environ | {"KUBECONFIG": str(master.kubeconfig)}
        process = subprocess.Popen([KNARR, *words[1:]], stdout=stdout, stderr=stderr, env=environment)
    try:
        yield lambda: out.read_text().split("\n")[:-1], err.read_text
    finally:
        process.kill()
        process.wait()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, images):
    directory = tmp_path_factory.mktemp("logs")
    with ExitStack() as stack:
        (namespace, address), *others = stack.enter_context(hosts(3))
        master = HostCluster(directory / "a", address, 6443, "cri", node="a", namespace=namespace)
        stack.callback(lambda: master.data_dir.exists() and master.down("--purge"))
        done = master.up()
        assert done.code == 0, done.err + logs(master)
        made = {"a": master}
        for name, (namespace, address) in zip(NODES[1:], others, strict=True):
            made[name] = stack.enter_context(joined(master, directory / name, name, address, namespace))
        master.ok("create", "namespace", "shop")
        master.ok("wait", "--for=condition=Ready", *(f"node/{name}" for name in NODES), "--timeout=120s")
        done = master.knarr("image", "load", images)
        assert done.code == 0, done.err
        master.ok("wait", "-n", "shop", "--for=create", "serviceaccount/default", "--timeout=120s")
        for name in NODES:
            metadata = {"name": f"web-{name}", "namespace": "shop", "labels": {"app": "web"}}
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec(name, ECHO, "Always")}
            master.ok("create", "-f", "-", stdin=json.dumps(pod))
        master.ok("wait", "-n", "shop", "--for=condition=Ready", "pods", "--all", "--timeout=120s")
        yield made
        with ThreadPoolExecutor() as threads:  # faster than one after the other
            assert [
                done.err for done in threads.map(lambda node: node.down("--purge"), made.values()) if done.code
            ] == []


def test_the_log_of_a_deleted_job_is_found(nodes):
    master = nodes["a"]
    template = {"spec": pod_spec("b", r"echo begun; printf 'half\rdone \377\n'", "Never")}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "backup"}, "spec": {"template": template}}
    master.ok("create", "-f", "-", stdin=json.dumps(job))
    master.ok("wait", "--for=condition=Complete", "job/backup", "--timeout=120s")
    [pod] = (each["metadata"]["name"] for each in master.json("get", "pods")["items"])
    master.ok("delete", "job/backup", "--cascade=foreground")
    assert "not found" in master.fails("logs", pod)

    def printed(command):
        words = [KNARR, *shlex.split(command, comments=True)[1:], "--kubeconfig", master.kubeconfig]
        return subprocess.run(words, capture_output=True, check=True).stdout

    eventually(lambda: printed(example("sh", "job/backup --history")) == b"begun\nhalf\rdone \xff\n")
    assert printed(f"knarr logs pod/{pod} --history --limit 1") == b"begun\n"


def test_a_namespace_is_merged_by_time(nodes):
    master = nodes["a"]
    for node, text in (("c", "timeout 1"), ("a", "refused 2"), ("a", "fine"), ("b", "timeout 3"), ("c", "refused 4")):
        say(master, node, text)
    assert output(master, example("sh", "--grep 'timeout|refused'")) == [
        "timeout 1",
        "refused 2",
        "timeout 3",
        "refused 4",
    ]
    last = output(master, "knarr logs -n shop --grep 'timeout|refused' --tail 2 --prefix")
    assert last == ["[pod/web-b/c] timeout 3", "[pod/web-c/c] refused 4"]
    code = example("python", "search_logs") + "import asyncio; asyncio.run(timeouts())"
    done = run(sys.executable, "-c", code, KUBECONFIG=str(master.kubeconfig))
    assert [line.split(" ", 2)[2] for line in done.out.splitlines()] == ["web-c timeout 1", "web-b timeout 3"], done


def test_the_logs_of_every_agent_are_found(nodes):
    command = "knarr logs --system --component agent -o json"
    eventually(lambda: {json.loads(record)["node"] for record in output(nodes["a"], command)} == set(NODES))
    printed = output(nodes["a"], example("sh", "--system --component agent"))
    assert 0 < len(printed) <= 20 and all(re.match(r"\[node/[abc]/agent\] ", line) for line in printed)


def test_a_stopped_node_is_named_and_a_followed_search_continues_when_it_is_back(nodes, tmp_path):
    master, said = nodes["a"], []

    def error(node):
        said.append((node, text := json.dumps({"level": "error", "n": len(said)})))
        say(master, node, text)

    def shown():
        return [(record["node"], record["message"]) for record in map(json.loads, lines())]

    error("c")
    say(master, "c", json.dumps({"level": "info"}))
    with following(master, example("sh", "--where level=error -f"), tmp_path) as (lines, errors):
        eventually(lambda: shown() == said)
        error("c")
        eventually(lambda: shown() == said)
        with stopped(nodes["c"]):
            eventually(lambda: "Warning: node c: lines are missing" in errors())
            error("b")
            eventually(lambda: shown() == said)
            done = knarr(master, "knarr logs -n shop --where level=error")
            assert (done.code, done.out) == (1, said[-1][1] + "\n")
            assert done.err.endswith("error: the result is partial; unavailable nodes: c\n")
        eventually(lambda: "node c: it responds again" in errors())
        eventually(lambda: master.kubectl("exec", "-n", "shop", "web-c", "--", "true").code == 0)
        error("c")
        eventually(lambda: shown() == said)


@contextmanager
def stopped(node):
    done = node.down()
    assert done.code == 0, done.err
    try:
        yield
    finally:
        done = node.knarr("up", "--detach")
        assert done.code == 0, done.err + logs(node)
