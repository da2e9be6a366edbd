"""The steps of `sh deploy/ha/up.sh`: creates hosts as network namespaces on one bridge, and joins them to one
cluster.

usage: show.py up --images ARCHIVE [--data-dir DIR]
       show.py down [--data-dir DIR]

Progress goes to standard error, results to standard output.
"""

import argparse
import itertools
import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr import Client
from knarr.client import ApiError

KNARR = str(Path(sys.executable).with_name("knarr"))
EXAMPLE = Path(__file__).parents[1] / "examples" / "hello" / "hello.yaml"
BRIDGE, NETWORK = "knarr-ha", "10.214.0"
WAIT_SECONDS_MAX = 120.0
WRITING_SECONDS = 6.0


@dataclass(frozen=True)
class Host:
    """One network namespace with a data directory."""

    name: str
    number: int
    data_dir: Path

    @property
    def address(self) -> str:
        return f"{NETWORK}.{self.number}"

    @property
    def namespace(self) -> str:
        return f"{BRIDGE}-{self.name}"

    def run(self, *command: str, check: bool = True, timeout: float = 180) -> subprocess.CompletedProcess[str]:
        """Run a command on this host. Raises SystemExit with its error output if it fails."""
        entered = ("nsenter", f"--net=/run/netns/{self.namespace}", *command)
        done = subprocess.run(entered, capture_output=True, text=True, timeout=timeout)
        if check and done.returncode:
            raise SystemExit(f"error: on {self.name}, {' '.join(command[:2])}: {done.stderr.strip()}")
        return done

    def knarr(self, verb: str, *arguments: str, check: bool = True) -> str:
        return self.run(KNARR, *verb.split(), "--data-dir", str(self.data_dir), *arguments, check=check).stdout

    def client(self, action: str) -> str:
        """The output of `on_host`."""
        return self.run(sys.executable, __file__, action, "--data-dir", str(self.data_dir)).stdout.strip()

    def add(self) -> None:
        """Create the namespace and its network connection."""
        cable = f"{BRIDGE}-{self.number}"
        ip("netns", "add", self.namespace)
        ip("link", "add", cable, "type", "veth", "peer", "name", "eth0", "netns", self.namespace)
        ip("link", "set", cable, "master", BRIDGE, "up")
        ip("-n", self.namespace, "address", "add", f"{self.address}/24", "dev", "eth0")
        ip("-n", self.namespace, "link", "set", "lo", "up")
        ip("-n", self.namespace, "link", "set", "eth0", "up")
        ip("-n", self.namespace, "route", "add", "default", "via", f"{NETWORK}.1")


def hosts(data_dir: Path) -> tuple[list[Host], list[Host]]:
    """The masters and the nodes."""
    masters = [Host(f"master-{i}", 10 + i, data_dir / f"master-{i}") for i in (1, 2, 3)]
    return masters, [Host(f"node-{i}", 20 + i, data_dir / f"node-{i}") for i in (1, 2)]


def up(data_dir: Path, images: Path) -> None:
    masters, nodes = hosts(data_dir)
    first = masters[0]
    if Path("/run/netns", first.namespace).exists():
        raise SystemExit("error: the hosts already exist\nhint: remove them with `sh deploy/ha/down.sh`")
    ip("link", "add", BRIDGE, "type", "bridge")
    ip("address", "add", f"{NETWORK}.1/24", "dev", BRIDGE)
    ip("link", "set", BRIDGE, "up")
    for host in (*masters, *nodes):
        host.add()
    seen = [("knarr init, until its node is Ready", timed(lambda: named(first, "init", "-o", "json")))]
    joining: dict[str, str] = json.loads(seen[0][1][1])
    common = ("--server", joining["server"], "--ca-hash", joining["ca_hash"])
    for host in masters[1:]:
        took = timed(lambda host=host: named(host, "join", "--master", "--token", joining["master_token"], *common))
        seen.append((f"knarr join --master on {host.name}", took))
    for host in nodes:
        took = timed(lambda host=host: named(host, "join", "--token", joining["node_token"], *common))
        seen.append((f"knarr join on {host.name}", took))
    first.knarr("image load", str(images))
    say("images loaded on every node")
    port = first.client("deploy")
    say("five pods serve a page")
    pages = {fetch(host, port) for host in (*masters, *nodes)}
    if len(pages) != 1:
        raise SystemExit("error: the hosts serve different pages")
    victim, pause, writes = kill_the_leader(masters)

    print(pages.pop())
    print(next(host for host in masters if host != victim).client("list"))
    for what, (seconds, _) in seen:
        print(f"{what:<45} {seconds:5.1f} s")
    print(f"{'the page, by NodePort':<45} the same from all five hosts")
    print(f"{f'{victim.name}, which led, killed':<45} {writes} writes went on, the longest pause was {pause:.2f} s")
    directory = "" if str(data_dir) == "/var/lib/knarr-ha" else f"DATA_DIR={data_dir} "
    entered = f"nsenter --net=/run/netns/{victim.namespace}"
    print("\nTry next:")
    print(f"  {entered} {KNARR} up --detach --data-dir {victim.data_dir}     # it comes back")
    print(f"  {entered} {KNARR} status --data-dir {victim.data_dir}")
    print(f"  KUBECONFIG={victim.data_dir}/admin.conf {entered} .venv/bin/knarr get pods -o wide")
    print(f"  {directory}sh deploy/ha/down.sh")


def named(host: Host, verb: str, *arguments: str) -> str:
    said = host.knarr(verb, "--node-name", host.name, "--node-ip", host.address, "--config=/dev/null", *arguments)
    say(f"{host.name} is Ready")
    return said


def kill_the_leader(masters: list[Host]) -> tuple[Host, float, int]:
    """Kill all processes of the leading master while a client writes through another one. Returns the killed host, the
    client's longest pause in seconds, and the number of its writes."""
    status = json.loads(masters[0].knarr("status", "-o", "json"))
    leader = next(member["name"] for member in status["members"] if member["leads"])
    victim = next(host for host in masters if host.name == leader)
    writer = next(host for host in masters if host != victim)
    roles = json.loads(victim.knarr("status", "-o", "json"))["roles"].values()
    command = ("nsenter", f"--net=/run/netns/{writer.namespace}", sys.executable, __file__, "write")
    with subprocess.Popen([*command, "--data-dir", str(writer.data_dir)], stdout=subprocess.PIPE, text=True) as child:
        time.sleep(WRITING_SECONDS / 3)
        say(f"killing {victim.name}, which leads")
        for role in roles:
            if role["pid"]:
                os.kill(role["pid"], signal.SIGKILL)
        said, _ = child.communicate(timeout=WAIT_SECONDS_MAX)
    found = json.loads(said)
    return victim, found["pause"], found["writes"]


def on_host(action: str, data_dir: Path) -> None:
    """A client on a host. Its kubeconfig leads to living masters."""
    with Client.sync(data_dir / "admin.conf", namespace="default") as client:
        if action == "deploy":
            client.apply(EXAMPLE)
            client.scale("deployment/hello", 5)
            client.wait("deployment/hello", "jsonpath={.status.readyReplicas}=5", timeout=WAIT_SECONDS_MAX)
            print(client.get("service", "hello").spec.ports[0].nodePort)
        elif action == "list":
            for pod in client.list("pods"):
                print(f"{pod.metadata.name:<30} {pod.status.phase:<10} {pod.spec.nodeName}")
        else:
            times, begun = [time.monotonic()], time.monotonic()
            while (now := time.monotonic()) - begun < WRITING_SECONDS:
                try:
                    client.patch("configmap/hello", {"metadata": {"annotations": {"written": str(now)}}})
                except ApiError, OSError:
                    continue
                times.append(time.monotonic())
            pauses = [after - before for before, after in itertools.pairwise(times)]
            print(json.dumps({"pause": max(pauses), "writes": len(pauses)}))


def fetch(host: Host, port: str) -> str:
    """The page that a host gets on its own address."""
    program = (
        "import urllib.request as u; direct = u.build_opener(u.ProxyHandler({})); "
        f"print(direct.open('http://{host.address}:{port}/', timeout=5).read().decode())"
    )
    end = time.monotonic() + 10
    while True:
        done = host.run(sys.executable, "-c", program, check=time.monotonic() > end)
        if not done.returncode:
            return done.stdout
        time.sleep(0.2)


def down(data_dir: Path) -> None:
    masters, nodes = hosts(data_dir)
    for host in (*nodes, *reversed(masters)):
        if Path("/run/netns", host.namespace).exists():
            if host.data_dir.exists():
                host.knarr("down", "--purge", "--yes")
            ip("netns", "delete", host.namespace)
            say(f"{host.name} ended")
    subprocess.run(["ip", "link", "delete", BRIDGE], capture_output=True)
    if data_dir.is_dir() and not any(data_dir.iterdir()):
        data_dir.rmdir()


def timed(action: Any) -> tuple[float, Any]:
    begun = time.monotonic()
    result = action()
    return time.monotonic() - begun, result


def ip(*arguments: str) -> None:
    done = subprocess.run(["ip", *arguments], capture_output=True, text=True)
    if done.returncode:
        raise SystemExit(f"error: ip {' '.join(arguments)}: {done.stderr.strip()}")


def say(text: str) -> None:
    print(f"    {text}", file=sys.stderr, flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="A cluster of several hosts on this machine.")
    parser.add_argument("action", choices=["up", "down", "deploy", "list", "write"])
    parser.add_argument("--data-dir", type=Path, default=Path("/var/lib/knarr-ha"))
    parser.add_argument("--images", type=Path)
    given = parser.parse_args()
    if given.action == "up":
        up(given.data_dir.absolute(), given.images)
    elif given.action == "down":
        down(given.data_dir.absolute())
    else:
        on_host(given.action, given.data_dir)
