"""Goal: the manual's operator does what the page says. Method: its files, in pytest and in a Cluster."""

import ast
import runpy
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from knarr import Cluster

from tests.support.clusters import ROOT
from tests.support.operators import write_example
from tests.support.polling import DEADLINE_SECONDS, eventually

UNNOTICED_MISTAKE = """

def test_with_a_mistake_that_no_client_call_follows(knarr_cluster):
    import dataclasses, time
    from knarr import Client
    handle = knarr_cluster.add_operator(dataclasses.replace(webs, writes=()))
    Client.sync(knarr_cluster.kubeconfig).apply(SHOP)
    while handle._operator.is_running:
        time.sleep(0.05)


def test_the_next_one(knarr_cluster):
    knarr_cluster.client.get("web/shop")
"""


@pytest.fixture
def client(knarr_cluster: Cluster, tmp_path: Path) -> Iterator[Any]:
    write_example(tmp_path)
    knarr_cluster.client.apply(tmp_path / "crd.yaml")
    with knarr_cluster.add_operator(runpy.run_path(str(tmp_path / "webs.py"))["webs"]):
        yield knarr_cluster.client


def web(name: str, image: str = "shop:1") -> dict[str, Any]:
    return {"apiVersion": "example.com/v1", "kind": "Web", "metadata": {"name": name}, "spec": {"image": image}}


def warnings(client: Any, name: str) -> list[Any]:
    return client.list("events", fields={"involvedObject.name": name, "reason": "ReconcileFailed"})


def test_the_pages_test_passes_and_a_mistake_fails_only_its_own_test(tmp_path: Path) -> None:
    write_example(tmp_path)
    with (tmp_path / "test_webs.py").open("a") as file:
        file.write(UNNOTICED_MISTAKE)
    out = subprocess.run(
        [sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, check=False
    ).stdout
    assert "test_webs.py .F. " in out and 'cannot patch resource "deployments"' in out, out


def test_a_changed_or_deleted_deployment_is_repaired(client: Any) -> None:
    client.create(web("drift"))
    client.wait("web/drift", "jsonpath={.status.ready}=1", timeout=DEADLINE_SECONDS)
    client.patch("deployment/drift", {"spec": {"paused": True}})  # No field of the row changes from here on.
    client.patch("deployment/drift", {"spec": {"template": {"spec": {"containers": [{"name": "web", "image": "x"}]}}}})
    repaired = "jsonpath={.spec.template.spec.containers[0].image}=shop:1"
    assert client.wait("deployment/drift", repaired, timeout=DEADLINE_SECONDS).spec.paused
    client.delete("deployment/drift")
    assert "paused" not in client.wait("deployment/drift", "create", timeout=DEADLINE_SECONDS).spec


def test_a_permanent_error_is_reported_once_and_ends_with_a_change(client: Any) -> None:
    client.create([web("untagged", "shop"), web("other")])
    client.wait("web/other", "jsonpath={.status.ready}=1", timeout=DEADLINE_SECONDS)
    [event] = eventually(lambda: warnings(client, "untagged"))
    assert (event.message, event["count"]) == ("the image needs a tag", 1)
    client.patch("web/untagged", {"spec": {"image": "shop:1"}})
    client.wait("deployment/untagged", "create", timeout=DEADLINE_SECONDS)


def test_an_unrelated_deployment_is_not_taken_over(client: Any) -> None:
    client.create(web("first"))
    spec = client.wait("deployment/first", "create", timeout=DEADLINE_SECONDS).spec
    spec["selector"]["matchLabels"] = spec["template"]["metadata"]["labels"] = {"web": "taken"}
    client.create({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "taken"}, "spec": spec})
    client.wait("deployment/taken", "condition=Available", timeout=DEADLINE_SECONDS)
    client.create(web("taken"))
    assert "does not belong" in eventually(lambda: warnings(client, "taken"))[0].message
    assert "ownerReferences" not in client.get("deployment/taken").metadata


def lines_of_code(path: Path) -> int:
    text = path.read_text()
    first = next(node.lineno for node in ast.parse(text).body if not isinstance(node, ast.Expr))
    return sum(bool(line.strip()) for line in text.splitlines()[first - 1 :])


def test_it_is_no_longer_than_with_kopf(tmp_path: Path) -> None:
    write_example(tmp_path)
    ours, kopf = lines_of_code(tmp_path / "webs.py"), lines_of_code(ROOT / "bench/operators/webs_with_kopf.py")
    assert ours <= kopf
    assert f"has {ours} lines of code. With kopf it has {kopf}" in (ROOT / "docs/guides/operators.md").read_text()
