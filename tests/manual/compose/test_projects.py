"""Goal: a project behaves alike under Docker Compose and under knarr. Method: both get the steps of each file in
projects/, on hosts of their own, and must give the results that it names.

A step is `write` (files), `up` (`works` or `fails`), `down` (flags), `crash` (services), or `run` with `prints`.
`run` is a shell script for the container of the service `in`, or for the host, whose address is in $HOST and whose
Compose command is $COMPOSE. `once` says that its first result counts. After its steps, each project is crashed and
updated, and the steps marked `lasting` must hold after both.
"""

import os
import signal
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import yaml

from tests.cluster.agent.dockerd import Dockerd
from tests.manual.compose.images import write_images
from tests.support.clusters import KNARR, Done, eventually, logs, run
from tests.support.compose import OLDEST, knarr_compose, search_path, write_files
from tests.support.hosts import HostCluster, hosts
from tests.support.programs import printed_path, program

PROJECTS = sorted(Path(__file__).with_name("projects").glob("*.yaml"))


def succeed(done: Done) -> str:
    assert done.code == 0, done.err + done.out
    return done.out


class Docker:
    def __init__(self, stack: ExitStack, netns: str, address: str, _directory: Path, archives: list[Path]) -> None:
        self.address = address
        self.prefix = ("nsenter", f"--net=/run/netns/{netns}")
        # Later releases build only with the plugin buildx, and need a newer Engine than Debian 12's.
        self.program = str(printed_path("tests/programs/get.sh", "docker-compose", OLDEST))
        self._engine = Dockerd(netns=netns)
        stack.callback(self._engine.remove)
        self._engine.start()
        self.environment = {"DOCKER_HOST": self._engine.endpoint, "DOCKER_BUILDKIT": "0"}
        for archive in archives:
            succeed(run("docker", "--host", self._engine.endpoint, "load", "--input", archive))

    def compose(self, directory: Path, *arguments: str) -> Done:
        command = ("env", f"--chdir={directory}", self.program, *arguments)
        return run(*command, stdin="", **self.environment)

    def up(self, directory: Path, *flags: str) -> Done:
        return self.compose(directory, *flags, "up", "--detach", "--build", "--remove-orphans")


class Knarr:
    def __init__(self, stack: ExitStack, netns: str, address: str, directory: Path, archives: list[Path]) -> None:
        self.address = address
        self._cluster = HostCluster(directory / "data", address, 6443, "cri", namespace=netns)
        self.prefix = self._cluster.prefix
        storage = directory / "storage.conf"
        storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{directory}/b"\nrunroot = "{directory}/run"\n')
        self.program = f"{KNARR} compose"
        self.environment = {
            "PATH": search_path(),
            "KUBECONFIG": str(self._cluster.kubeconfig),
            "CONTAINERS_STORAGE_CONF": str(storage),
            "BUILDAH_ISOLATION": "chroot",
            "DOCKER_HOST": f"unix://{directory}/none.sock",
        }
        stack.callback(self._cluster.down, "--purge")
        assert self._cluster.up().code == 0, logs(self._cluster)
        for archive in archives:
            succeed(self._cluster.knarr("image", "load", archive))
            succeed(run("buildah", "pull", f"oci-archive:{archive}", **self.environment))

    def compose(self, directory: Path, *arguments: str) -> Done:
        done = knarr_compose(directory, *arguments, prefix=self.prefix, **self.environment)
        print(f"$ knarr compose {' '.join(arguments)}\n{done.err}{done.out}")
        return done

    def up(self, directory: Path, *flags: str) -> Done:
        return self.compose(directory, *flags, "up", "--watch=1")


@pytest.fixture(scope="module")
def archives(tmp_path_factory):
    return write_images(tmp_path_factory.mktemp("images"))


@pytest.fixture(scope="module", params=[Docker, Knarr], ids=["docker", "knarr"])
def side(request, tmp_path_factory, archives):
    with ExitStack() as stack:
        [(netns, address)] = stack.enter_context(hosts(1))
        yield request.param(stack, netns, address, tmp_path_factory.mktemp("side"), archives)


def execute(side, directory, service, script):
    return side.compose(directory, "exec", "-T", service, "sh", "-c", script)


def services(side, directory, state):
    return succeed(side.compose(directory, "--profile=*", "ps", "--all", "--services", "--status", state)).split()


def crash(side, directory, service):
    """Kill the processes of one container from outside, as the kernel would. They share a mount namespace."""
    namespace = succeed(execute(side, directory, service, "stat -L -c %i /proc/self/ns/mnt"))
    assert int(namespace) != os.stat("/proc/self/ns/mnt").st_ino
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "ns/mnt").stat().st_ino == int(namespace):
                os.kill(int(process.name), signal.SIGKILL)


def await_outcome_of_crash(side, directory, service):
    eventually(
        lambda: service in services(side, directory, "exited") or execute(side, directory, service, "true").code == 0,
        seconds=120,
    )


def take_step(side, directory, step):
    def prints_it():
        if "in" in step:
            done = execute(side, directory, step["in"], step["run"])
        else:
            variables = {"HOST": side.address, "COMPOSE": side.program, **side.environment}
            done = run(*side.prefix, "env", f"--chdir={directory}", "sh", "-c", step["run"], stdin="", **variables)
        assert done.out.strip() == str(step["prints"]).strip(), f"{step['run']}: {done.err}"
        return True

    if "write" in step:
        write_files(directory, step["write"])
    elif "up" in step:
        done = side.up(directory, *step.get("flags", ()))
        assert {True: "works", False: "fails"}[done.code == 0] == step["up"], done.err
    elif "down" in step:
        succeed(side.compose(directory, "down", *step["down"]))
    elif "crash" in step:
        for service in step["crash"]:
            crash(side, directory, service)
    elif step.get("once"):
        prints_it()
    else:
        eventually(prints_it, seconds=60)


def crash_and_update(side, directory, steps):
    """Each container crashes, and then each service gets a new variable. `up` follows both, and the lasting steps."""
    last_up = [each for each in steps if "up" in each][-1]
    lasting = [each | {"once": False} for each in steps if each.get("lasting")]
    assert lasting, "the project must say what outlasts a crash and an update"
    take_step(side, directory, last_up)
    running = services(side, directory, "running")
    take_step(side, directory, {"crash": running})
    for service in running:
        await_outcome_of_crash(side, directory, service)
    for step in (last_up | {"flags": ["--profile=*"]}, *lasting):
        take_step(side, directory, step)
    listed = run("env", f"--chdir={directory}", program("docker-compose"), "--profile=*", "config", "--services")
    update = {"services": {title: {"environment": {"UPDATED": "yes"}} for title in succeed(listed).split()}}
    write_files(directory, {"update.yaml": yaml.safe_dump(update)})
    files = [each for each in ("compose.yaml", "compose.override.yaml", "update.yaml") if (directory / each).exists()]
    take_step(side, directory, last_up | {"flags": ["--profile=*", *(f"--file={each}" for each in files)]})
    updated = [{"in": each, "run": "echo $UPDATED", "prints": "yes"} for each in running if last_up["up"] == "works"]
    for step in (*updated, *lasting):
        take_step(side, directory, step)


@pytest.mark.parametrize("project", PROJECTS, ids=lambda path: path.stem)
def test_a_project_behaves_as_its_steps_say_also_after_a_crash_and_an_update(side, project, tmp_path):
    directory = tmp_path / project.stem
    steps = yaml.safe_load(project.read_text())
    try:
        for step in steps:
            take_step(side, directory, step)
        crash_and_update(side, directory, steps)
    finally:
        side.compose(directory, "--profile=*", "down", "--volumes", "--remove-orphans")
