"""Goal: a project behaves alike under Docker Compose and under knarr. Method: both get the steps of each file in
projects/, on hosts of their own, and must give the results that it names.

A step is one of: `write` (files), `up` (`works` or `fails`), `down` (flags), or `run` with `prints`. `run` is a shell
script for the container of the service `in`, or for the host, whose address is in $HOST. `once` says that its first
result counts.
"""

from __future__ import annotations

import json
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from tests.cluster.agent.dockerd import Dockerd
from tests.manual.compose.images import write_images
from tests.support.clusters import Done, eventually, logs, run
from tests.support.compose import knarr_compose, write_files
from tests.support.hosts import HostCluster, hosts
from tests.support.programs import ROOT

PROJECTS = sorted(Path(__file__).with_name("projects").glob("*.yaml"))
# Later releases build only with the plugin buildx, and need a newer Engine than Debian 12's.
COMPOSE_FOR_DOCKER = "2.26.1"


def succeed(done: Done) -> str:
    assert done.code == 0, done.err + done.out
    return done.out


class Docker:
    def __init__(self, stack: ExitStack, netns: str, address: str, _directory: Path, archives: list[Path]) -> None:
        self.address = address
        self.prefix = ("nsenter", f"--net=/run/netns/{netns}")
        self._program = succeed(run("sh", ROOT / "tests/programs/get.sh", "docker-compose", COMPOSE_FOR_DOCKER)).strip()
        self._engine = Dockerd(netns=netns)
        stack.callback(self._engine.remove)
        self._engine.start()
        for archive in archives:
            succeed(run("docker", "--host", self._engine.endpoint, "load", "--input", archive))

    def compose(self, directory: Path, *arguments: str) -> Done:
        command = ("env", f"--chdir={directory}", self._program, *arguments)
        return run(*command, stdin="", DOCKER_HOST=self._engine.endpoint, DOCKER_BUILDKIT="0")

    def up(self, directory: Path, *flags: str) -> Done:
        return self.compose(directory, *flags, "up", "--detach", "--build", "--remove-orphans")

    def execute(self, directory: Path, service: str, script: str) -> Done:
        return self.compose(directory, "exec", "-T", service, "sh", "-c", script)


class Knarr:
    def __init__(self, stack: ExitStack, netns: str, address: str, directory: Path, archives: list[Path]) -> None:
        self.address = address
        self._cluster = HostCluster(directory / "data", address, 6443, "cri", namespace=netns)
        self.prefix = self._cluster.prefix
        storage = directory / "storage.conf"
        storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{directory}/b"\nrunroot = "{directory}/run"\n')
        self._environment = {
            "KUBECONFIG": str(self._cluster.kubeconfig),
            "CONTAINERS_STORAGE_CONF": str(storage),
            "BUILDAH_ISOLATION": "chroot",
            "DOCKER_HOST": f"unix://{directory}/none.sock",
        }
        stack.callback(self._cluster.down, "--purge")
        assert self._cluster.up().code == 0, logs(self._cluster)
        for archive in archives:
            succeed(self._cluster.knarr("image", "load", archive))
            succeed(run("buildah", "pull", f"oci-archive:{archive}", **self._environment))

    def compose(self, directory: Path, *arguments: str) -> Done:
        done = knarr_compose(directory, *arguments, prefix=self.prefix, **self._environment)
        print(f"$ knarr compose {' '.join(arguments)}\n{done.err}{done.out}")
        return done

    def up(self, directory: Path, *flags: str) -> Done:
        return self.compose(directory, *flags, "up")

    def execute(self, directory: Path, service: str, script: str) -> Done:
        namespace = f"--namespace={directory.name}"
        selector = f"--selector=app.kubernetes.io/name={service.replace('_', '-')}"
        listed = json.loads(self._cluster.ok("get", "pods", namespace, selector, "-o", "json"))["items"]
        pods = [each["metadata"]["name"] for each in listed if each["status"]["phase"] == "Running"]
        assert pods, f"{service} has no running pod"
        return self._cluster.kubectl("exec", namespace, pods[0], "--", "sh", "-c", script)


@pytest.fixture(scope="module")
def archives(tmp_path_factory):
    return write_images(tmp_path_factory.mktemp("images"))


@pytest.fixture(scope="module", params=[Docker, Knarr], ids=["docker", "knarr"])
def side(request, tmp_path_factory, archives):
    with ExitStack() as stack:
        [(netns, address)] = stack.enter_context(hosts(1))
        yield request.param(stack, netns, address, tmp_path_factory.mktemp("side"), archives)


def take_step(side, directory, step):
    def prints_it():
        if "in" in step:
            done = side.execute(directory, step["in"], step["run"])
        else:
            done = run(*side.prefix, "env", f"--chdir={directory}", "sh", "-c", step["run"], HOST=side.address)
        assert done.out.strip() == str(step["prints"]).strip(), f"{step['run']}: {done.err}"
        return True

    if "write" in step:
        write_files(directory, step["write"])
    elif "up" in step:
        done = side.up(directory, *step.get("flags", ()))
        assert {True: "works", False: "fails"}[done.code == 0] == step["up"], done.err
    elif "down" in step:
        succeed(side.compose(directory, "down", *step["down"]))
    elif step.get("once"):
        prints_it()
    else:
        eventually(prints_it, seconds=60)


@pytest.mark.parametrize("project", PROJECTS, ids=lambda path: path.stem)
def test_a_project_behaves_as_its_steps_say(side, project, tmp_path):
    directory = tmp_path / project.stem
    try:
        for step in yaml.safe_load(project.read_text()):
            take_step(side, directory, step)
    finally:
        side.compose(directory, "--profile=*", "down", "--volumes", "--remove-orphans")
