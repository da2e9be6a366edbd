"""Goal: a newcomer's first commands and mistakes get a message that leads on. Method: the commands in this process,
where needed against a control plane with a hollow node."""

import os
import shlex
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner
from knarr import Client, checks, kubectl
from knarr.agent.images.sync import Entry
from knarr.checks.result import fatal
from knarr.cli.root import GROUPS, root
from knarr.cli.verbs import verb_names
from knarr.client import HttpClient, load_kubeconfig, local_cluster
from knarr.client.kubeconfig import NoKubeconfigError
from knarr.client.resources import PODS, SECRETS
from knarr.cluster.config import Config, load
from knarr.cluster.refusal import Refusal
from knarr.cluster.welcome import next_steps
from knarr.files.documents import documents
from knarr.files.own_files import syntax_trees
from knarr.images import builders, users
from knarr.status import counts

from tests.cluster.diagnosis.manifests import container, deployment, pod
from tests.cluster.diagnosis.steps import create
from tests.support.memory_api import MemoryApi
from tests.support.polling import eventually


def invoke(*arguments):
    return CliRunner().invoke(root, list(map(str, arguments)))


@pytest.fixture(scope="module")
def cluster(knarr_cluster):
    app = container(image="web")
    create(knarr_cluster.client, "shop", deployment(app), pod(name="waits", nodeSelector={"a": "b"}))
    return knarr_cluster


@pytest.fixture
def home(tmp_path, monkeypatch):
    """A user without a kubeconfig, on a host whose cluster would be in this directory."""
    for name in ("KUBECONFIG", "KUBERNETES_SERVICE_HOST", "SUDO_USER", "XDG_STATE_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(local_cluster, "ROOT_DATA_DIR", str(tmp_path))
    monkeypatch.setattr(local_cluster, "HOST_CONFIG", str(tmp_path / "config.yaml"))
    return tmp_path


def test_help_is_grouped_and_cuts_nothing():
    assert set(verb_names()) <= set(" ".join(GROUPS.values()).split()), "add the new command to GROUPS"
    assert "Start and stop:\n  up " in invoke("--help").output
    groups = [[name] for name in verb_names() if isinstance(root.get_command(Mock(), name), click.Group)]
    for words in ([], *groups):
        assert not [line for line in invoke(*words, "--help").output.splitlines()[1:] if line.endswith("...")]


@pytest.mark.parametrize(("typed", "meant"), [("start", "up"), ("stop", "down"), ("ps", "get pods")])
def test_a_command_of_docker_leads_to_ours(typed, meant):
    assert f"Did you mean {meant}?" in invoke(typed).output


@pytest.mark.parametrize("group", ["image", "token", "member"])
def test_list_and_remove_have_the_same_names_everywhere(group):
    assert {invoke(group, name, "--help").exit_code for name in ("ls", "list", "rm", "remove", "delete")} == {0}


def test_each_problem_of_a_start_has_its_own_hint(tmp_path, monkeypatch):
    monkeypatch.setattr(checks, "run", lambda *_, **__: [("", fatal("a", "fix a")), ("", fatal("b", "fix b"))])
    with pytest.raises(Refusal) as caught:
        checks.require_checks_pass(Config(str(tmp_path), "a", "127.0.0.1"), print)
    assert caught.value.text() == "error: a\nhint: fix a\nerror: b\nhint: fix b"


def test_up_warns_only_of_a_kubeconfig_for_another_cluster(cluster, home, monkeypatch):
    config = Config(str(home), "a", "127.0.0.1")
    config.paths.pki.mkdir()
    (config.paths.pki / "ca.crt").write_bytes(load_kubeconfig(cluster.kubeconfig).ca)
    plain = list(next_steps(config))
    assert f"  export KUBECONFIG={home}/admin.conf" in plain and plain[-1] == "  knarr get pods"
    (home / ".kube").mkdir()
    (home / ".kube/config").symlink_to(cluster.kubeconfig)
    assert list(next_steps(config)) == plain
    (config.paths.pki / "ca.crt").write_text("another CA")
    assert next(next_steps(config)).startswith(f"warning: {home}/.kube/config names another cluster, https://")
    monkeypatch.setenv("KUBECONFIG", str(home / "gone"))
    assert "gone selects no usable cluster" in next(next_steps(config))


@pytest.mark.parametrize("directory", [".", "data"])
def test_the_python_client_finds_the_cluster_of_this_host(cluster, home, monkeypatch, directory):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    if directory != ".":
        (home / directory).mkdir()
        (home / "config.yaml").write_text(f"data-dir: {directory}\n")
    (home / directory / "admin.conf").symlink_to(cluster.kubeconfig)
    with Client.sync() as client:
        assert len(client.list("nodes")) == 1


@pytest.mark.usefixtures("home")
def test_a_user_without_sudo_is_told_to_use_it(monkeypatch, capsys):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(NoKubeconfigError, match=r"use sudo, or .*admin\.conf"):
        Client.sync()
    assert kubectl.main(["get", "pods"], "knarr") == 1 and "use sudo" in capsys.readouterr().err
    with pytest.raises(Refusal) as caught:
        load(None)
    assert "use sudo" in caught.value.hint


def test_status_counts_nodes_and_pods(cluster, monkeypatch):
    monkeypatch.setattr(counts, "read", lambda _, path: cluster.client.http.call("GET", path))

    def lines():
        return counts.lines(counts.status(SimpleNamespace(master=True, node_name="m")), "master")

    eventually(
        lambda: lines() == ["nodes       1 (1 ready)", "pods        2 (1 ready, 1 not ready: see `knarr why -A`)"]
    )
    monkeypatch.setattr(counts, "_PAGE_SIZE", 1)
    assert lines()[1] == "pods        2"


def test_why_suggests_the_object_that_was_meant(cluster):
    error = invoke("why", "deploy/wbe", "-n", "shop", "--kubeconfig", cluster.kubeconfig).exception
    assert error.text() == "error: Deployment shop/wbe was not found\nhint: did you mean deployment/web?"


async def test_the_commands_of_a_builds_warnings_remove_them(cluster):
    async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as http:

        async def warnings(tag):
            return await users.warnings(http, {Entry(f"docker.io/library/web:{tag}", "sha256:1"): "sha256:2"})

        cluster.client.patch("deployment/web", {"spec": {"paused": True}}, namespace="shop")
        assert not any("registry" in each for each in await warnings("latest"))
        (tag,) = await warnings("1")
        assert "uses web:latest" in tag
        words = shlex.split(tag.partition(": knarr ")[2])
        assert kubectl.main([*words, "--kubeconfig", str(cluster.kubeconfig)], "knarr") == 0
        assert all("still runs the earlier web:1" in each for each in await warnings("1"))


async def test_a_build_advises_no_restart_of_a_pod_that_could_not_start_again():
    api = MemoryApi()
    spec = {"containers": [{"name": "app", "image": "web:1", "envFrom": [{"secretRef": {"name": "db"}}]}]}
    api.put(PODS, "web", "shop", spec=spec, status={"containerStatuses": [{"name": "app", "imageID": "sha256:0"}]})
    loaded = {Entry("docker.io/library/web:1", "sha256:1"): "sha256:2"}
    (warning,) = await users.warnings(api, loaded)
    assert warning.endswith("fix: do not restart it yet: a new pod cannot start without Secret db")
    api.put(SECRETS, "db", "shop")
    (warning,) = await users.warnings(api, loaded)
    assert warning.endswith("fix: delete the pod, and create it again")


def test_buildah_gets_the_flags_and_the_full_name_or_is_asked_for(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")
    for name in ("require_image_store", "load", "_run_builder", "builder_copies", "base_images"):
        monkeypatch.setattr(builders, name, Mock())
    arguments = (
        Mock(data_dir=tmp_path),
        builders.Recipe(str(tmp_path), __file__, ["A=b c"], "app"),
        "web",
        (),
        print,
    )
    with pytest.raises(Refusal, match="needs buildah or Docker") as caught:
        builders.build(*arguments)
    assert "apt-get install buildah" in caught.value.hint
    (tmp_path / "buildah").touch(0o755)
    builders.build(*arguments)
    flags = "docker.io/library/web:latest", f"--file={__file__}", "--build-arg=A=b c", "--target=app"
    command = builders._run_builder.call_args_list[0].args
    assert command == ("buildah", "build", "--format=docker", "--tag", *flags, str(tmp_path))


def test_a_compose_file_is_recognized(cluster, tmp_path, capsys):
    (file := tmp_path / "compose.yaml").write_text("services:\n  web: {build: .}\n")
    assert kubectl.main(["apply", "-f", str(file), "--kubeconfig", str(cluster.kubeconfig)], "knarr") == 1
    error = capsys.readouterr().err
    assert "is a Docker Compose file" in error and "--validate" not in error


@pytest.mark.parametrize("read", [documents, syntax_trees])
@pytest.mark.parametrize(
    ("text", "named"),
    [
        (b"a: b\n---\na:\n\tb: c\n", "line 4: .*a tab"),
        (b"```yaml\na: b\n", "Markdown fence"),
        (b"a: b\n```\n", "line 2: .*Markdown fence"),
        (b"a: b\nc: @d\n", "@; put the value in quotes"),
    ],
)
def test_a_character_that_yaml_rejects_is_named(read, text, named):
    with pytest.raises(ValueError, match=named):
        list(read(text))


def test_a_manifest_with_latin_1_is_read_as_by_kubectl():
    assert list(documents(b"# f\xfcr\nk: f\xfc\xe2\x82r\n")) == [{"k": "f\ufffd\ufffdr"}]


@pytest.mark.parametrize("kind", ["Configmap", "configmaps", "ConfigMpa"])
def test_a_misspelled_kind_stops_a_scenario_before_its_run(cluster, tmp_path: Path, kind):
    file = tmp_path / "scenario.yaml"
    file.write_text(f"steps:\n- create:\n    object: {{apiVersion: v1, kind: {kind}, metadata: {{name: a}}}}\n")
    error = invoke("load", file, "--kubeconfig", cluster.kubeconfig).exception
    assert "the server has no kind" in error.message and error.message.endswith("ConfigMap'?")
