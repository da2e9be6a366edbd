"""The manifests directory is applied at the start and after changes; mistakes cost only their file, and nothing is
ever deleted or rolled back.

Method: one hollow master. The first test uses its own directory. The others drive followers poll by poll against its
API, one for each imagined master.
"""

import itertools
import os
import shutil
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from knarr.client.http import HttpClient
from knarr.cluster.api.admin_client import admin_connection
from knarr.cluster.config import load
from knarr.conventions.faults import host_ref
from knarr.manifests.follower import DirectoryFollower
from knarr.status import manifest_status

from tests.support.clusters import KNARR, Cluster, cluster, eventually, run
from tests.support.status import first_finding

WIDGET = "apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: first, namespace: shop}\n"
DEFINITIONS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
"""
POD = """# a comment
{apiVersion: v1, kind: ConfigMap, metadata: {name: beside}}
---
apiVersion: v1
kind: Pod
metadata:
  name: wrong
  namespace: default
spec:
  containers:
    - {name: first, image: web}
    - name: second
      image: web
      imagePullPolicy: Never
      resources:
        limits:
          memory: 1Gi
"""


def config_map(name: str, value: str) -> str:
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata:\n  value: {value}\n"


def value_of(master: Cluster, name: str) -> str | None:
    return master.http("GET", f"/api/v1/namespaces/default/configmaps/{name}")[1].get("data", {}).get("value")


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    (root := tmp_path_factory.mktemp("manifests") / "files").mkdir()
    (root / "good.yaml").write_text(config_map("good", "one"))
    (root / "bad.yaml").write_text(config_map("bad", "1"))
    with cluster(root.parent, "127.0.46.1", "hollow", f"--manifests-dir={root}") as made:
        yield made


class Host:
    def __init__(self, master: Cluster, client: HttpClient, folder: Path) -> None:
        self.client, self.root, self.clock = client, folder / "files", itertools.count(step=100)
        self.root.mkdir(parents=True)
        (folder / "pki").symlink_to(master.data_dir / "pki")
        own = {"data_dir": str(folder), "manifests_dir": str(self.root), "node_name": folder.name}
        self.config = replace(load(str(master.data_dir)), **own)
        self.restart()

    def restart(self) -> None:
        name, state = self.config.node_name, self.config.paths.manifest_state
        self.follower = DirectoryFollower(self.client, self.root, name, state)

    async def sync(self, polls: int = 2, **files: str) -> str:
        """Write these files, and return the problem that `knarr status` then names."""
        for name, text in files.items():
            (self.root / f"{name}.yaml").write_text(text)
        for _ in range(polls):
            await self.follower.poll(next(self.clock))
        problem = first_finding(
            manifest_status.faults(manifest_status.status(self.config, is_ready=True), host_ref("m"))
        )
        return problem.message.removeprefix(f"{self.root}/") if problem else ""


@pytest.fixture
async def host(master: Cluster, tmp_path: Path) -> AsyncIterator[Host]:
    async with HttpClient(admin_connection(load(str(master.data_dir)))) as client:
        yield Host(master, client, tmp_path / "first")


def test_status_names_a_wrong_file_until_it_is_corrected(master: Cluster) -> None:
    bad = master.data_dir.parent / "files" / "bad.yaml"
    eventually(lambda: "bad.yaml" in "".join(each.read_text() for each in master.data_dir.glob("run/manifests.json")))
    done = run(KNARR, "status", "--data-dir", master.data_dir)
    assert done.code == 1 and f"{bad}, line 5: ConfigMap bad: " in done.err and "1 of 2 files applied" in done.out
    assert value_of(master, "good") == "one"
    bad.write_text(config_map("bad", "cured"))
    eventually(lambda: value_of(master, "bad") == "cured")
    eventually(lambda: run(KNARR, "status", "--data-dir", master.data_dir).code == 0)


async def test_definitions_and_namespaces_come_first(master: Cluster, host: Host) -> None:
    assert await host.sync(a=WIDGET, z=DEFINITIONS) == ""
    assert master.http("GET", "/apis/example.com/v1/namespaces/shop/widgets/first")[0] == 200


@pytest.mark.parametrize(
    ("right", "wrong", "line", "words"),
    [
        ("imagePullPolicy", "pullPolicy", 14, "pullPolicy"),
        ("Never", "Seldom", 14, "Unsupported value"),
        ("Never", "[Never]", 14, "expected string"),
        ("1Gi", "-1Gi", 17, "greater than or equal to 0"),
        ("1Gi", "1GB", 17, "quantities must match"),
        ("default", "absent", 8, "not found"),
        ("kind: Pod", "kind: Pot", 5, "no such kind"),
        ("kind: Pod", "kind: Deployment", 4, "must be apps/v1"),
        ("name: wrong", "name: 7", 7, "in quotes"),
        ("name: wrong", "generateName: w", 6, "metadata.name is missing"),
        ("  containers", "\tcontainers", 10, ""),
        ("spec:", "kind: Pod\nspec:", 9, "separate objects"),
    ],
)
async def test_a_mistake_is_named_with_its_line(host: Host, right: str, wrong: str, line: int, words: str) -> None:
    problem = await host.sync(pod=POD.replace(right, wrong))
    assert problem.startswith(f"pod.yaml, line {line}: ") and words in problem, problem


async def test_a_value_that_is_not_base64_is_named_with_its_line(host: Host) -> None:
    problem = await host.sync(secret=config_map("plain", "hunter2").replace("ConfigMap", "Secret"))
    assert problem.startswith("secret.yaml, line 5: "), problem


async def test_a_rejected_object_is_tried_again(master: Cluster, host: Host) -> None:
    assert "not found" in await host.sync(late=config_map("late, namespace: later", "one"))
    master.http("POST", "/api/v1/namespaces", {"metadata": {"name": "later"}})
    assert await host.sync() == ""


async def test_status_names_a_deleted_object_until_its_file_is_touched(master: Cluster, host: Host) -> None:
    token = "{apiVersion: v1, kind: Secret, type: bootstrap.kubernetes.io/token, metadata: {name: expires}}"
    assert await host.sync(gone=f"{token}\n---\n{config_map('gone', 'one')}") == ""
    master.ok("delete", "secret/expires", "configmap/gone")
    assert await host.sync() == "gone.yaml, line 3: ConfigMap gone: it was deleted in the cluster"
    assert "0 of 1 files applied" in manifest_status.lines(manifest_status.status(host.config, is_ready=True))[0]
    assert value_of(master, "gone") is None
    (host.root / "gone.yaml").touch()
    assert (await host.sync(), value_of(master, "gone")) == ("", "one")


async def test_removed_objects_files_and_directories_delete_nothing(master: Cluster, host: Host) -> None:
    assert await host.sync(kept=config_map("kept", "one")) == ""
    assert await host.sync(kept="") == ""
    shutil.rmtree(host.root)
    assert await host.sync() == ""
    host.restart()
    assert (await host.sync(), value_of(master, "kept")) == ("", "one")
    host.root.mkdir()
    assert (await host.sync(renamed=config_map("kept", "two")), value_of(master, "kept")) == ("", "two")


async def test_unfinished_and_temporary_files_are_not_applied(master: Cluster, host: Host) -> None:
    for name in (".slow.yaml.swp", "slow.yaml~", "#slow.yaml#", ".#slow.yaml", "slow.yaml.dpkg-old"):
        (host.root / name).write_text(config_map("slow", "temporary"))
    with (host.root / "slow.yaml").open("wb", buffering=0) as file:
        file.write(config_map("slow", "ha").rstrip().encode())
        assert await host.sync() == "slow.yaml: a program is still writing it"
        file.write(b"lf")
    assert (await host.sync(polls=1), value_of(master, "slow")) == ("slow.yaml is not applied yet", None)
    assert (await host.sync(), value_of(master, "slow")) == ("", "half")


async def test_odd_entries_cost_only_themselves(master: Cluster, host: Host) -> None:
    os.mkfifo(host.root / "pipe.yaml")
    (host.root / "dangling.yaml").symlink_to("absent")
    (host.root / "loop").symlink_to(".")
    (host.root / "open.yaml").write_text(config_map("open", "one"))
    (host.root / "open.yaml").chmod(0o666)
    await host.sync(fine=config_map("fine", "one"), text="just text", binary="\0\1")
    assert "1 of 6 files applied" in manifest_status.lines(manifest_status.status(host.config, is_ready=True))[0]
    assert (value_of(master, "fine"), value_of(master, "open")) == ("one", None)


async def test_a_malformed_object_costs_only_itself(master: Cluster, host: Host) -> None:
    odd = [config_map(name, "one") for name in ("..", "a/status", '"\\0"', "x" * 70_000)]
    odd += [config_map("odd", value) for value in ("1e999", "[" * 400 + "]" * 400, "{1: a, b: c}")]
    documents = ["kind: ConfigMap", "7", *odd, config_map("neighbour", "one")]
    deep = {f"deep{levels}": config_map("deep", "[" * levels + "]" * levels) for levels in (900, 990, 20_000)}
    await host.sync(**deep, nan=config_map("nan", ".nan"), mixed="\n---\n".join(documents))
    files = manifest_status.status(host.config, is_ready=True)["files"]
    assert [len(each["errors"]) for each in files] == [1, 1, 1, len(documents) - 1, 1]
    assert value_of(master, "neighbour") == "one"


async def test_others_links_are_not_followed(master: Cluster, host: Host) -> None:
    shared = host.root.parent / "shared"
    for folder in (shared, host.root / "own"):
        folder.mkdir()
    shared.chmod(0o777)
    (shared / "planted.yaml").write_text(config_map("planted", "one"))
    (shared / "decoy").symlink_to(host.root / "own")
    (host.root / "linked").symlink_to(shared)
    (host.root / "link.yaml").symlink_to(shared / "planted.yaml")
    assert f"every user may write to {shared}" in await host.sync(**{"own/app": config_map("own", "one")})
    assert (value_of(master, "own"), value_of(master, "planted")) == ("one", None)


async def test_contradicting_files_change_nothing(master: Cluster, host: Host) -> None:
    assert await host.sync(twin=config_map("twin", "one"), copy=config_map("twin", "one")) == ""
    assert "twin.yaml has a different definition" in await host.sync(copy=config_map("twin", "two"))
    host.restart()
    assert await host.sync() and value_of(master, "twin") == "one"
    for broken in ("{", "kind: ConfigMap"):
        assert await host.sync(twin=broken) and value_of(master, "twin") == "one"
    (host.root / "twin.yaml").unlink()
    assert (await host.sync(), value_of(master, "twin")) == ("", "two")


async def test_a_master_with_an_old_copy_does_not_undo_a_change(master: Cluster, host: Host, tmp_path: Path) -> None:
    second, third = (Host(master, host.client, tmp_path / name) for name in ("second", "third"))
    old, conflict = config_map("app", "old"), "a different copy is in force, that of first"
    assert await host.sync(app=old) == await second.sync(app=old) == ""
    host.restart()
    assert await host.sync(app=config_map("app", "new")) == "", "edited while it was down"
    assert conflict in await second.sync()
    second.restart()
    assert await third.sync() == "", "its directory is mounted late"
    assert conflict in await second.sync() and conflict in await third.sync(app=old)
    assert value_of(master, "app") == "new"
    (third.root / "app.yaml").touch()
    assert (await third.sync(), await second.sync(), value_of(master, "app")) == ("", "", "old")
