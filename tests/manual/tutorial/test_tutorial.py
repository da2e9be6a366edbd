"""Goal: docs/start/tutorial.md works as it is written. Method: its commands run on three hosts and a laptop, and must
print what the page shows. Only the installation, the subnet, the join token and the ACME server are replaced.
-s prints the session."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.manual.tutorial.images import python_image, redis_image
from tests.manual.tutorial.machines import Machine, machine
from tests.support import tutorial
from tests.support.hosts import hosts
from tests.support.ingress import Pebble, module_proxy, pebble, traefik_image
from tests.support.polling import eventually
from tests.support.programs import ROOT

SHOWN_SUBNET = "192.168.1."
CURL_CANNOT_CONNECT = 7
MACHINES = ("host1", "host2", "host3", "laptop")
REPORTS_A_FAULT = re.compile(r"sudo knarr (why .*|status|rollout .* --timeout=10s)")


@dataclass
class Reader:
    """Someone who follows the page."""

    machines: dict[str, Machine]
    subnet: str
    acme: Pebble
    credentials: str = ""
    differences: list[str] = field(default_factory=list)

    def follow(self, session: list[tutorial.Command]) -> str:
        """Run the commands, and return their output."""
        return "".join(map(self._run, session))

    def _run(self, command: tutorial.Command) -> str:
        script = command.text.replace(SHOWN_SUBNET, self.subnet)
        script = script.replace("--token TOKEN --ca-hash sha256:HASH", self.credentials)
        script = script.replace("--acme-email you@example.com", " ".join(self.acme.flags))
        done = self.machines[command.machine].run(script)
        printed = done.out.replace(self.subnet, SHOWN_SUBNET)
        print(f"{command.machine}$ {command.text}\n{printed}", end="", flush=True)
        expected = 1 if REPORTS_A_FAULT.fullmatch(command.text) else 0
        assert done.code == expected, self.machines["host1"].run("knarr why -A").out
        if not command.matches(printed):
            self.differences.append(f"{command.text}\n{printed}")
        return printed

    @contextmanager
    def second_terminal(self, loop: tutorial.Command) -> Iterator[Path]:
        """Run a loop, and end it between two rounds. Yields the file with its output."""
        where = self.machines[loop.machine]
        script = f'sleep() {{ [ ! -e stop ] && command sleep "$@"; }}; {loop.text}'
        with (log := where.home / "loop.log").open("w") as out, subprocess.Popen(where.command(script), stdout=out):
            try:
                eventually(log.read_text)
                yield log
            finally:
                (where.home / "stop").touch()


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    with hosts(len(MACHINES)) as networks, ExitStack() as stack:
        subnet = networks[0][1].removesuffix("10")
        acme = stack.enter_context(pebble(tmp_path, f"{subnet}1", resolve_to=f"{subnet}10"))
        etc = {
            "hosts": f"127.0.0.1 localhost\n{subnet}10 shop.example.com\n",
            "resolv.conf": f"nameserver {subnet}1\n",
        }
        host, laptop = {"GOPROXY": module_proxy()}, {"CURL_CA_BUNDLE": str(acme.root)}
        machines = {
            name: stack.enter_context(machine(tmp_path / name, namespace, etc, **laptop if name == "laptop" else host))
            for name, (namespace, _) in zip(MACHINES, networks, strict=True)
        }
        yield Reader(machines, subnet, acme)


def start_the_readmes_cluster(host: Machine) -> None:
    """What deploy/up.sh does after its build."""
    host.ok(f"python {ROOT}/deploy/images/build.py images.tar")
    host.ok("knarr up --detach")
    host.ok(f"python {ROOT}/deploy/show.py --images images.tar")


def visit(output: str) -> int:
    return int(re.findall(r"visit (\d+)", output)[0])


def test_the_commands_print_what_the_page_shows(reader: Reader, tmp_path: Path) -> None:
    host1, _, host3, laptop = reader.machines.values()
    build, deploy, https, new_database_pod, [loop], update, fault, cure, *later = tutorial.sessions()
    deletion, undo, *three_hosts = later
    restart, join, spread, without_host3, with_host3, without_host1, with_host1, back_up, restore = three_hosts
    for name, text in tutorial.files().items():
        (host1.home / name).write_text(text)
    host1.ok(f"buildah pull oci-archive:{python_image(tmp_path / 'python.tar')}")

    start_the_readmes_cluster(host1)
    for image in (redis_image(tmp_path / "redis.tar"), traefik_image()):
        host1.ok(f"knarr image load {image}")
    reader.follow(build + deploy + https + new_database_pod)
    assert host1.run("curl -s localhost").code == CURL_CANNOT_CONNECT, "docs/start/access.md says that it is refused"
    # The page's advice for a reader who has no public name.
    host1.ok("knarr create ingress private -n shop --rule='private.test/*=web:80,tls=absent'")
    request = f"curl -s -k --resolve private.test:443:{reader.subnet}10 https://private.test/ready"
    eventually(lambda: laptop.ok(request) == "shop 1: ready\n", step=1)

    with reader.second_terminal(loop) as log:
        reader.follow(update + fault + cure)
        eventually(lambda: len(host1.ok("knarr get pods -n shop -l app=web -o name").split()) == 3, step=3)
    answers = log.read_text().splitlines()
    assert {answer.partition(":")[0] for answer in answers} == {"shop 1", "shop 2"}
    assert [answer.partition(": ")[2] for answer in answers] == [f"visit {3 + n}" for n in range(len(answers))]

    assert visit(reader.follow(deletion + undo)) == visit(answers[-1]) + 1

    reader.credentials = re.findall(r"--token \S+ --ca-hash \S+", reader.follow(restart))[-1]
    laptop.ok(f"sed -i 's/{reader.subnet}10 shop/{reader.subnet}201 shop/' /etc/hosts")
    reader.follow(join + spread)
    with host3.unplugged():
        before = visit(reader.follow(without_host3))
    reader.follow(with_host3)
    (laptop.home / "admin.conf").write_text(host1.ok("cat /var/lib/knarr/admin.conf"))
    laptop.ok(f"knarr config set-cluster knarr --server=https://{reader.subnet}200:6443 --kubeconfig admin.conf")
    with host1.unplugged():
        reader.follow(without_host1)
        laptop.ok("knarr create configmap written-without-host1 --kubeconfig admin.conf")
    last = visit(reader.follow(with_host1))
    assert last > before > visit(answers[-1])
    assert visit(reader.follow(back_up + restore)) > last
    assert not reader.differences, "\n".join(reader.differences)
