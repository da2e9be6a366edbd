"""Goal: what projects ship is accepted and runs. Method: kubectl applies manifests to a cluster in this process with
hollow nodes: operator.yaml here, and those of well-known projects if WORLD names a directory with them.
Its README.md has a table of the projects, and its golden.txt lists what a real Kubernetes accepted."""

import json
import os
import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from knarr import Cluster
from knarr.codec import yaml_load_all

from tests.support.clusters import KUBECTL, eventually, run

WORLD = Path(os.environ.get("WORLD", ""))
ALONE = 7  # so many projects, the first ones, need no custom resources
DONE = {"knarr.dev/exit-code": "0", "knarr.dev/exit-after": "0.1"}


def projects() -> dict[str, str]:
    """Each project's namespace."""
    rows = re.findall(
        r"^\| ([a-z-]+) \| \S+ \| [0-9a-f]{12} \| \S+ \| (\S+) \|", (WORLD / "README.md").read_text(), re.M
    )
    return dict(rows)


def documents(project: str) -> Iterator[dict[str, Any]]:
    """Those that Kubernetes accepted. Pods of Jobs end on hollow nodes."""
    golden = set((WORLD / "golden.txt").read_text().splitlines())
    for document in yaml_load_all((WORLD / f"{project}.yaml").read_bytes()):
        if not document:
            continue
        name = document.get("metadata", {}).get("name", "")
        if f"{project} {document['apiVersion']} {document['kind']} {name}" not in golden:
            continue
        if document["kind"] == "Job":
            document["spec"]["template"].setdefault("metadata", {}).setdefault("annotations", {}).update(DONE)
        yield document


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster() as made:
        nodes = made.add_nodes(4)
        # kube-bench looks at masters and at other nodes
        role = {"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}}
        made.client.patch(f"node/{nodes[0]}", role)
        yield made


def apply(cluster: Cluster, folder: Path, project: str, namespace: str, given: list[dict[str, Any]]) -> str:
    """What kubectl refuses of a project."""
    spaces = {namespace} | {each.get("metadata", {}).get("namespace") or namespace for each in given}
    made = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": space}} for space in sorted(spaces)]
    config = folder / f"{project}.conf"
    shutil.copy(cluster.kubeconfig, config)
    environment = {"KUBECONFIG": str(config), "HOME": str(folder / project)}
    run(KUBECTL, "config", "set-context", "--current", f"--namespace={namespace}", **environment)
    # kubectl looks up the kinds of all objects before it sends the first one
    definitions = [each for each in given if each["kind"] == "CustomResourceDefinition"]
    others = [each for each in given if each["kind"] != "CustomResourceDefinition"]
    flags = ("apply", "--server-side", "--force-conflicts", "-f", "-")
    for some in filter(None, ([*made, *definitions], others)):
        done = run(KUBECTL, *flags, stdin="\n".join(map(json.dumps, some)), **environment)
        if done.code:
            return done.err
    return ""


WANTED = {
    "deployments": lambda each: each.status.get("readyReplicas", 0) >= each.spec.replicas,
    "statefulsets": lambda each: each.status.get("readyReplicas", 0) >= each.spec.replicas,
    "daemonsets": lambda each: each.status.get("numberReady", 0) >= max(1, each.status.desiredNumberScheduled),
    "jobs": lambda each: each.status.get("succeeded", 0) >= 1,
}


def unfinished(cluster: Cluster, spaces: set[str]) -> Iterator[str]:
    """Workloads with fewer ready pods than they want, and Jobs that have not ended; those of a CronJob do not."""
    for kind, done in WANTED.items():
        for each in cluster.client.list(kind, namespace="*"):
            own = each.metadata.namespace in spaces and not each.metadata.get("ownerReferences")
            if own and not done(each):
                yield f"{kind}/{each.metadata.name}"


def await_workloads(cluster: Cluster, spaces: set[str]) -> None:
    def settled() -> bool:
        assert not list(unfinished(cluster, spaces))
        return True

    eventually(settled)


def test_an_operator_with_webhooks_is_accepted_and_runs(cluster: Cluster, tmp_path: Path) -> None:
    given = yaml_load_all(Path(__file__).with_name("operator.yaml").read_bytes())
    assert apply(cluster, tmp_path, "operator", "harbor", list(given)) == ""
    await_workloads(cluster, {"harbor"})
    assert [each.metadata.name for each in cluster.client.list("berths.v1.harbor.example", namespace="harbor")] == ["a"]
    for kind in ("validatingwebhookconfiguration", "mutatingwebhookconfiguration"):
        assert cluster.client.get(kind, "harbor").webhooks[0].clientConfig.service.name == "operator"


@pytest.mark.skipif("WORLD" not in os.environ, reason="WORLD names no directory with manifests of other projects")
def test_what_projects_ship_is_accepted_and_runs(cluster: Cluster, tmp_path: Path) -> None:
    found = list(projects().items())
    assert len(found) == 12
    key = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "jwt-key"}}

    def refused(some: list[tuple[str, str]]) -> str:
        with ThreadPoolExecutor(2) as threads:
            return "".join(threads.map(lambda each: apply(cluster, tmp_path, *each, list(documents(each[0]))), some))

    assert refused(found[:ALONE]) == ""
    cluster.client.create(key | {"stringData": {"jwtRS256.key": "a", "jwtRS256.key.pub": "b"}}, namespace="bank")
    spaces = {each["metadata"].get("namespace") or space for name, space in found[:ALONE] for each in documents(name)}

    await_workloads(cluster, spaces)
    assert refused(found[ALONE:]) == ""
