"""Goal: a rolling upgrade from the last release loses no write and restarts no pod. One master and three can go back
with every write and its history.

Method: three masters and a node in network namespaces run real containers, while clients write to every master. On
the way, masters crash, go back, join and leave. Start it with `sh tests/manual.sh upgrade`.

usage: python -m tests.manual.upgrade.run OLD_KNARR IMAGES [SCENARIO ...]
"""

import json
import shutil
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tests.manual.upgrade import way_back
from tests.manual.upgrade.machines import WAIT_SECONDS, Machine
from tests.manual.upgrade.writers import Writers
from tests.support.clusters import KNARR, eventually
from tests.support.hosts import hosts

PODS = "/api/v1/namespaces/default/pods"
NODE_PORT = 30080
# Each start of the container serves a different page.
SERVE = "cat /proc/sys/kernel/random/uuid /config/text > /www/index.html && exec httpd -f -p 8080 -h /www"
BEGUN = time.monotonic()


def step(text: str) -> None:
    print(f"{time.monotonic() - BEGUN:5.0f} s  {text}", flush=True)


def deploy(master: Machine, count: int) -> None:
    """One web server on each host, behind a NodePort that leads to the host's own."""
    labels = {"app": "web"}
    container = {
        "name": "web",
        "image": "knarr.dev/busybox:1",
        "command": ["sh", "-c", SERVE],
        "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 2, "timeoutSeconds": 10},
        "volumeMounts": [{"name": "config", "mountPath": "/config"}, {"name": "www", "mountPath": "/www"}],
    }
    pod = {
        "containers": [container],
        "volumes": [{"name": "config", "configMap": {"name": "web"}}, {"name": "www", "emptyDir": {}}],
        "terminationGracePeriodSeconds": 1,
        "nodeSelector": labels,
    }
    for node in master.api("GET", "/api/v1/nodes")["items"]:
        label(master, node["metadata"]["name"], labels)
    template = {"metadata": {"labels": labels}, "spec": pod}
    port = {"port": 80, "targetPort": 8080, "nodePort": NODE_PORT}
    service = {"type": "NodePort", "externalTrafficPolicy": "Local", "selector": labels, "ports": [port]}
    for prefix, plural, content in (
        ("api/v1", "configmaps", {"data": {"text": "hello"}}),
        ("apis/apps/v1", "daemonsets", {"spec": {"selector": {"matchLabels": labels}, "template": template}}),
        ("api/v1", "services", {"spec": service}),
    ):
        master.api("POST", f"/{prefix}/namespaces/default/{plural}", {"metadata": {"name": "web"}} | content)
    eventually(lambda: len(ready_pods(master)) == count, WAIT_SECONDS, 1)


def label(master: Machine, node: str, labels: dict[str, str]) -> None:
    master.api("PATCH", f"/api/v1/nodes/{node}", {"metadata": {"labels": labels}})


def ready_pods(master: Machine) -> dict[str, tuple]:
    """By name: all that a restart of its pod would change."""
    found = {}
    for pod in master.api("GET", PODS)["items"]:
        for container in pod["status"].get("containerStatuses", ()):
            if container["ready"]:
                started = (container["containerID"], container["restartCount"], container["state"])
                found[pod["metadata"]["name"]] = (pod["metadata"]["uid"], pod["status"]["podIP"], *started)
    return found


def page(machine: Machine) -> str:
    def fetch() -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{machine.address}:{NODE_PORT}/", timeout=10) as response:
                return response.read().decode()
        except OSError as error:
            raise AssertionError(f"{machine.name}: {error}") from None

    return eventually(fetch, WAIT_SECONDS, 1)


def voters(master: Machine) -> set[str]:
    return {each["name"] for each in master.api("GET", "/knarr/v1/members")["members"] if each["voter"]}


def join_and_leave(guest: Machine, program: Path, master: Machine) -> None:
    guest.program = program
    guest.knarr(*guest.join_arguments(master, "--master"), "--runtime", "hollow")
    eventually(lambda: guest.name in voters(master), WAIT_SECONDS, 1)
    guest.knarr("leave")
    guest.name += "x"  # the old name stays taken for a while


def upgrade_hosts(masters: list[Machine], node: Machine, guest: Machine, old: Path, writers: Writers) -> None:
    """While one master is down, writes prove that the other two reach each other."""
    first, second, third = masters
    step("upgrading m1")
    first.stop()
    writers.wait_for_writes(second, third)
    first.start(KNARR)

    step("m3 crashes: a new and an old master are the majority")
    third.crash()
    writers.wait_for_writes(first, second)
    third.start()

    step("a new master joins at an old one, and an old master at a new one; both leave")
    join_and_leave(guest, KNARR, second)
    join_and_leave(guest, old, first)

    step("upgrading m2")
    second.stop()
    writers.wait_for_writes(first, third)
    second.start(KNARR)

    step("upgrading m3")
    third.stop()
    writers.wait_for_writes(first, second)
    third.start(KNARR)

    step("upgrading n1")
    node.stop()
    node.start(KNARR)
    writers.wait_for_writes(*masters)
    assert "nothing is held back" in first.knarr("upgrade", "finish")


def start_old_cluster(masters: list[Machine], node: Machine, old: Path, images: Path) -> None:
    first = masters[0]
    step("starting three masters and a node of the old release")
    first.knarr("init", "--node-name", first.name, "--node-ip", first.address)
    for master in masters[1:]:
        master.knarr(*master.join_arguments(first, "--master"))
    node.knarr(*node.join_arguments(first))
    eventually(lambda: len(voters(first)) == len(masters), WAIT_SECONDS, 1)

    step("m1 is upgraded and goes back")  # before there are pods, because `knarr down` ends them
    first.stop()
    first.start(KNARR)
    first.knarr("down")
    first.start(old)

    step("starting pods")
    first.knarr("image", "load", images)
    deploy(first, len(masters) + 1)


def deploy_databases(master: Machine) -> None:
    """A StatefulSet whose pods write a line of their own to a local volume once, and print it."""
    container = {
        "name": "db",
        "image": "knarr.dev/busybox:1",
        "command": [
            "sh",
            "-c",
            "[ -e /d/id ] || cat /proc/sys/kernel/random/uuid > /d/id; cat /d/id; exec sleep 86400",
        ],
        "volumeMounts": [{"name": "d", "mountPath": "/d"}],
    }
    labels, claim = {"app": "db"}, {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    spec = {
        "replicas": 2,
        "selector": {"matchLabels": labels},
        "template": {
            "metadata": {"labels": labels},
            "spec": {"containers": [container], "terminationGracePeriodSeconds": 1},
        },
        "volumeClaimTemplates": [{"metadata": {"name": "d"}, "spec": claim}],
    }
    master.api("POST", "/apis/apps/v1/namespaces/default/statefulsets", {"metadata": {"name": "db"}, "spec": spec})


def databases(master: Machine) -> list[str]:
    """What their volumes hold."""

    def read() -> list[str]:
        lines = [master.api("GET", f"{PODS}/db-{number}/log") for number in range(2)]
        assert all(lines)
        return lines

    return eventually(read, WAIT_SECONDS, 1)


def upgrade(machines: list[Machine], old: Path, images: Path) -> None:
    *masters, node, guest = machines
    first, workers = masters[0], [*masters, node]
    start_old_cluster(masters, node, old, images)
    deploy_databases(first)
    stored = databases(first)
    eventually(lambda: len(ready_pods(first)) == len(workers) + len(stored), WAIT_SECONDS, 1)
    pods, pages = ready_pods(first), [page(each) for each in workers]

    writers = Writers(masters)
    with writers.running():
        upgrade_hosts(masters, node, guest, old, writers)

    step("checking writes, pods, volumes and records")
    writers.check()
    assert [page(each) for each in workers] == pages
    eventually(lambda: ready_pods(first) == pods, WAIT_SECONDS, 1)
    for number in range(len(stored)):
        first.api("DELETE", f"{PODS}/db-{number}")
    eventually(
        lambda: (
            (now := ready_pods(first)).keys() == pods.keys()
            and now["db-0"] != pods["db-0"]
            and now["db-1"] != pods["db-1"]
        ),
        WAIT_SECONDS,
        1,
    )
    assert databases(first) == stored
    assert len({json.loads((each.data_dir / "group.json").read_bytes())["group"]["id"] for each in workers}) == 1
    report(writers, pods)


def report(writers: Writers, pods: dict[str, tuple]) -> None:
    step(
        f"passed: {len(writers.acknowledged)} acknowledged writes are on all masters, {len(pods)} pods never restarted;"
        f" the longest pause between writes was {writers.longest_pause():.1f} s"
    )


def go_back(master_count: int, machines: list[Machine], old: Path, images: Path) -> None:
    way_back.go_there_and_back(machines[:master_count], machines[3:4], images, step)


Scenario = Callable[[list[Machine], Path, Path], None]
SCENARIOS: dict[str, Scenario] = {"rolling": upgrade, "back-1": partial(go_back, 1), "back-3": partial(go_back, 3)}


def run_on_new_hosts(scenario: Scenario, old: Path, images: Path) -> None:
    names = ("m1", "m2", "m3", "n1", "guest")
    directory = Path(tempfile.mkdtemp(prefix="knarr-upgrade-"))
    with hosts(len(names)) as places:
        machines = [Machine(name, *place, directory / name, old) for name, place in zip(names, places, strict=True)]
        try:
            scenario(machines, old, images)
        except BaseException:
            for logs in directory.glob("*/logs"):
                shutil.copytree(logs, directory / f"{logs.parent.name}-logs")
            print(f"the hosts' logs are in {directory}", file=sys.stderr)
            raise
        finally:
            for machine in reversed(machines):
                machine.program = KNARR
                if machine.data_dir.exists() and (done := machine.attempt("down", "--purge", "--yes")).code != 0:
                    print(f"{machine.name} could not be removed: {done.err}", file=sys.stderr)
    assert not [machine.name for machine in machines if machine.data_dir.exists()]
    shutil.rmtree(directory)


if __name__ == "__main__":
    for name in sys.argv[3:] or SCENARIOS:
        run_on_new_hosts(SCENARIOS[name], Path(sys.argv[1]).absolute(), Path(sys.argv[2]).absolute())
