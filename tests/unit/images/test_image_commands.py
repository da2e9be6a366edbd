"""Goal: `knarr image` builds with whichever builder there is, lists what it loaded, and removes only what it should.
Method: a fake API, a fake image store and fake builders."""

import asyncio
import io
import os
import shutil
import subprocess
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from knarr.agent import AgentError
from knarr.agent.images.image_list import Entry, ImageList, entries
from knarr.client.resources import CONFIG_MAPS, NODES
from knarr.conventions.loaded_images import LIST, NAMESPACE
from knarr.images import builder_copies, loading
from knarr.images import builders as image_builders
from knarr.images.builders import Recipe

from tests.support.memory_api import MemoryApi
from tests.unit.cluster.host_fakes import Overlay, api_error, new_master, new_node, refused, write_files

NAME = "docker.io/library/web:1"
WEB = Entry(NAME, "sha256:1", 7)


def node(name, ready="True", has_image=False, runtime="containerd://2"):
    status = {"conditions": [{"type": "DiskPressure", "status": "True"}, {"type": "Ready", "status": ready}]}
    status["nodeInfo"] = {"containerRuntimeVersion": runtime}
    status["images"] = [{"names": [NAME, WEB.reference]}] * has_image
    return {"metadata": {"name": name}, "status": status}


def listed(host):
    return entries(host.client.find(CONFIG_MAPS, LIST, NAMESPACE))


@pytest.fixture
def host(tmp_path, monkeypatch):
    """A master whose image store records the archives that it gets."""

    async def load(archive, progress):
        made.archives.append(archive.read_bytes())
        for count in (0, 4, 4, 7):
            progress(count)
        return {NAME: WEB.digest}

    config = new_master(tmp_path / "data", runtime="cri")
    config.paths.admin_kubeconfig.touch()
    made = SimpleNamespace(config=config, client=MemoryApi(), archives=[], store=AsyncMock(load=load))
    for each in (node("a", has_image=True), node("off", "False"), node("hollow", runtime="hollow://1")):
        made.client.store(NODES, each)
    made.store.image_id.return_value = "sha256:2"
    monkeypatch.setattr(loading, "os", Overlay(os, geteuid=lambda: 0))
    monkeypatch.setattr(loading, "load_kubeconfig", Mock())
    monkeypatch.setattr(loading, "HttpClient", lambda _connection: nullcontext(made.client))
    monkeypatch.setattr(loading, "store_of", lambda _config: made.store)
    monkeypatch.setattr(loading, "node_config", Mock())
    made.stderr = io.StringIO()
    streams = SimpleNamespace(stdin=SimpleNamespace(buffer=io.BytesIO(b"archive")), stderr=made.stderr)
    for module in (loading, image_builders):
        monkeypatch.setattr(module, "sys", streams)
    return made


def test_a_loaded_image_is_listed_until_it_is_removed(host, said):
    assert loading.list_images(host.config) == [] and loading.prune(host.config, dry_run=False) == []
    host.stderr.isatty = lambda: True
    loading.load(host.config, "-", (), said)
    assert host.archives == [b"archive"] and host.store.close.called
    assert said == [
        "50 % of 0.0 MB loaded",
        "100 % of 0.0 MB loaded",
        f"{NAME} is on all nodes",
        "off will fetch it once Ready",
    ]
    assert loading.list_images(host.config) == [loading.Image(WEB, 1, 2)]
    with refused("image db:1 was not loaded"):
        loading.remove(host.config, ["web:1", "db:1"], said)
    assert loading.prune(host.config, dry_run=True) == listed(host) == [WEB]
    loading.remove(host.config, ["web:1"], said)
    assert loading.list_images(host.config) == []


def test_an_image_for_some_nodes_does_not_wait_for_others(host, said):
    host.client.store(NODES, node("other"))
    loading.load(host.config, "-", ["a"], said)
    assert said == [f"{NAME} is on its nodes"] and loading.list_images(host.config)[0][1:] == (1, 1)


def test_a_prune_removes_nothing_from_a_list_that_has_changed(host, said):
    loading.load(host.config, "-", (), said)
    for code, message in ((409, "has just changed"), (403, "the cluster refuses it")):
        host.client.errors["patch configmaps"] = [api_error(code)]
        with refused(message):
            loading.prune(host.config, dry_run=False)
    assert loading.prune(host.config, dry_run=False) == [WEB] and not listed(host)


def test_a_pruned_name_stays_reserved_until_it_is_removed_or_is_among_the_oldest(host, said, monkeypatch):
    def is_reserved(name):
        return ImageList.parse(host.client.find(CONFIG_MAPS, LIST, NAMESPACE)).find(name) is not None

    monkeypatch.setattr(loading.unused_images, "REMOVED_NAMES_MAX", 1)
    for name in ("r.io/db:1", NAME):
        asyncio.run(loading.patch_image_list(host.client, {Entry(name, "").key: Entry(name, "sha256:1").text()}))
        loading.prune(host.config, dry_run=False)
    assert not listed(host) and is_reserved("web:1") and not is_reserved("r.io/db:1")
    loading.remove(host.config, ["web:1"], said)
    assert not is_reserved("web:1")


def test_a_host_that_cannot_load_says_why(host, tmp_path, said):
    for config, source, message in (
        (host.config, str(tmp_path / "missing"), "missing: No such file"),
        (new_master(tmp_path / "hollow"), "-", "runs no real containers"),
        (new_node(tmp_path / "node", runtime="cri"), "-", "only masters may do this"),
    ):
        with refused(message):
            loading.load(config, source, (), said)
    loading.os.geteuid = lambda: 1000
    with refused("needs root"):
        loading.load(host.config, "-", (), said)


@pytest.fixture
def builders(host, tmp_path, monkeypatch):
    """`installed` has the programs on the PATH, and `engine` if Docker runs."""
    made = SimpleNamespace(installed=set(), commands=[], status=0, docker=AsyncMock(), cache_error=b"")

    def run(command, text=False, **_options):
        verb = next(word for word in command if word in ("build", "push", "images", "rmi", "tag"))
        made.commands.append(f"{command[0]} {verb}")
        if verb == "push":
            with open(command[-1].split(":")[1], "wb") as archive:
                archive.write(b"buildah")
        for option in (word for word in command if word.startswith("--iidfile=")):
            Path(option.partition("=")[2]).write_text("sha256:1")
        output = f"id1 {NAME}\nid0 <none>:<none>\n" if text else b"its output"
        return subprocess.CompletedProcess(command, made.status, output)

    def popen(command, **_options):
        run(command)
        return nullcontext(SimpleNamespace(stdout=[made.cache_error], returncode=int(bool(made.cache_error))))

    async def wait_for_engine(*_, **__):
        if "engine" not in made.installed:
            raise AgentError("Docker does not respond", "")

    async def export(_name):
        yield b"doc"
        yield b"ker!"

    made.docker.export = export
    made.docker.image_id.return_value = "sha256:1"
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    for module in (image_builders, builder_copies):
        monkeypatch.setattr(module, "subprocess", Overlay(subprocess, run=run, Popen=popen))
    monkeypatch.setattr(image_builders, "shutil", Overlay(shutil, which=lambda name: name in made.installed or None))
    monkeypatch.setattr(image_builders, "wait_for_engine", wait_for_engine)
    monkeypatch.setattr(image_builders, "Engine", Mock())
    monkeypatch.setattr(image_builders, "DockerStore", lambda _engine: made.docker)
    write_files(tmp_path, {"Containerfile": b""})
    return made


@pytest.mark.parametrize(
    ("installed", "commands", "archive"),
    [
        ({"engine", "docker", "buildah"}, ["docker build", "docker images"], b"docker!"),
        ({"docker", "buildah"}, ["buildah build", "buildah images", "buildah push"], b"buildah"),
        ({"engine", "buildah"}, ["buildah build", "buildah images", "buildah push"], b"buildah"),
    ],
)
def test_a_build_is_loaded_and_old_copies_are_removed(host, builders, tmp_path, said, installed, commands, archive):
    builders.installed = installed
    host.config.paths.built_images.write_text('[[["buildah"], "gone:1", "id0"]]')
    image_builders.build(host.config, Recipe(str(tmp_path), arguments=["A=1", "PATH", "UNSET_X"]), "web:1", (), said)
    assert builders.commands == [*commands, "buildah images", "buildah rmi"] and host.archives == [archive]
    assert said.text.count("--build-arg") == 1 and "UNSET_X has no value" in said[0]
    recorded = host.config.paths.built_images.read_text()
    assert "id1" in recorded and "id0" not in recorded
    assert builders.docker.close.called == builders.docker.image_id.called == (archive == b"docker!")


@pytest.mark.parametrize(
    ("installed", "name", "message"),
    [
        (set(), "web:1", "neither is installed"),
        ({"docker"}, "web:1", "Docker does not respond at"),
        ({"buildah"}, "Web:1", "is not a name for an image"),
        ({"buildah"}, f"web@sha256:{'0' * 64}", "is not a name for an image"),
        ({"buildah"}, "web:1", "buildah failed"),
    ],
)
def test_a_build_that_cannot_work_loads_nothing(host, builders, tmp_path, said, capsys, installed, name, message):
    builders.installed, builders.status = installed, 1
    with refused(message):
        image_builders.build(host.config, Recipe(str(tmp_path)), name, (), said)
    assert not host.archives and capsys.readouterr().err == "its output" * (message == "buildah failed")


@pytest.mark.parametrize(
    ("installed", "cache_error", "builds"),
    [({"engine", "docker"}, b"", 1), ({"buildah"}, b"", 1), ({"buildah"}, b"internal error: history lists 0", 2)],
)
def test_an_image_named_by_its_content_is_loaded_only_if_a_node_lacks_it(
    host, builders, tmp_path, said, capsys, installed, cache_error, builds
):
    builders.installed = installed
    builders.cache_error = cache_error
    assert image_builders.build_by_content(host.config, Recipe(str(tmp_path)), "web", said) == "web:1"
    assert [each.split()[1] for each in builders.commands[: builds + 1]] == [*["build"] * builds, "tag"]
    assert ("without its cache" in said.text) == bool(cache_error) and not capsys.readouterr().err
    image_builders.build_by_content(host.config, Recipe(str(tmp_path)), "web", said)
    for name in ("off", "hollow"):
        host.client.remove(NODES, name)
    image_builders.build_by_content(host.config, Recipe(str(tmp_path)), "web", said)
    assert len(host.archives) == 2


def test_a_build_for_a_release_waits_for_no_node(host, builders, tmp_path, said):
    builders.installed = {"engine", "docker"}
    host.client.store(NODES, node("slow"))
    image_builders.build_by_content(host.config, Recipe(str(tmp_path)), "web", said)
    assert listed(host) == [WEB] and builders.commands[:3] == ["docker build", "docker tag", "docker rmi"]


def test_a_load_does_not_wait_for_a_cordoned_node(host, said):
    host.client.store(NODES, node("drained") | {"spec": {"unschedulable": True}})
    loading.load(host.config, "-", (), said)
    assert said[-1] == "not waiting for the cordoned drained"


def test_a_failed_build_by_content_shows_the_builders_output(host, builders, tmp_path, said, capsys):
    builders.installed = {"buildah"}
    builders.cache_error = b"no such file"
    for name, message in (("Web", "is not a name for an image"), ("web", "buildah failed")):
        with refused(message):
            image_builders.build_by_content(host.config, Recipe(str(tmp_path)), name, said)
    assert capsys.readouterr().err == "no such file"


def test_only_a_local_docker_that_runs_is_used(host, builders, said, monkeypatch):
    with refused("Docker does not respond"):
        image_builders.load_from_docker(host.config, "web:1", (), said)
    monkeypatch.setenv("DOCKER_HOST", "tcp://192.0.2.1:2375")
    with refused("only a Docker on this machine"):
        image_builders.load_from_docker(host.config, "web:1", (), said)


def test_a_recipe_names_files_that_exist(tmp_path):
    folder, file = str(tmp_path), str(tmp_path / "Dockerfile")
    for recipe, message in (
        (Recipe(file), "not a folder"),
        (Recipe(folder, file), "not a file"),
        (Recipe(folder), "no Dockerfile"),
    ):
        with refused(message):
            recipe.command_line()
    assert Recipe(folder, "-", ["A=1"], "last").command_line() == [
        "--file=-",
        "--build-arg=A=1",
        "--target=last",
        folder,
    ]
    (tmp_path / "Dockerfile").touch()
    assert Recipe(folder).command_line() == [f"--file={file}", folder]
