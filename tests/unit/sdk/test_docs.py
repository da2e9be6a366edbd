"""Goal: the Python examples of the manual and the README work. Method: each one runs unchanged, in a
folder with the files and against a cluster with the objects that they use."""

import asyncio
import inspect
import json
import os
import re
import subprocess
import sys
import types
from pathlib import Path
from typing import Any

import pytest
from knarr import Client
from knarr.codec import yaml_dump, yaml_load_all
from knarr.operators import roles
from knarr.testing.cluster import Cluster

from tests.support.polling import DEADLINE_SECONDS

ROOT = Path(__file__).parents[3]
PAGES = (
    "docs/guides/python.md",
    "docs/guides/test-clusters.md",
    "docs/guides/operators.md",
    "docs/guides/undo.md",
    "docs/guides/plan.md",
    "docs/guides/scheduler-library.md",
    "README.md",
)
CONTAINER = {"name": "c", "image": "web:1"}
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [CONTAINER]}}
WEB = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web"},
    "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": TEMPLATE},
}


def examples() -> list[Any]:
    """Each example. An example below the operator's continues it."""
    found = []
    for name in PAGES:
        text, operator = (ROOT / name).read_text(), ""
        for match in re.finditer(r"^```python\n(.*?)^```", text, re.M | re.S):
            if name in ("docs/guides/operators.md", "docs/guides/python.md") and re.match(r"# \w+\.py\n", match[1]):
                continue  # test_operator_example.py, test_operator_pod.py and test_sdk_jobs.py run these files.
            line = text[: match.start()].count("\n") + 1
            found.append(pytest.param(operator + match[1], id=f"{name}:{line}"))
            operator += match[1] if "run(TEAMS" in match[1] else ""
    return found


def module(name: str) -> dict[str, Any]:
    """An empty module. It must be known by name, so that the types in it can be resolved."""
    sys.modules[name] = types.ModuleType(name)
    return vars(sys.modules[name])


@pytest.mark.parametrize("code", examples())
def test_an_example_runs(code: str, knarr_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "app.yaml").write_text(json.dumps(WEB))
    if "trace.csv" in code:
        rows = [f"job-{n},{250 * (1 + n % 7)},{512 * (1 + n % 5)}\n" for n in range(10_000)]
        (tmp_path / "trace.csv").write_text("name,millicores,megabytes\n" + "".join(rows))
        packing = re.search(
            r"^```yaml\n(apiVersion.*?)^```", (ROOT / "docs/guides/scheduling.md").read_text(), re.M | re.S
        )
        assert packing is not None and code.count("\n") <= 30
        (tmp_path / "packing.yaml").write_text(packing[1])
    if "prod.conf" in code:
        (tmp_path / "prod.conf").symlink_to(knarr_cluster.kubeconfig)
        knarr_cluster.client.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(knarr_cluster.kubeconfig))
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web-0"}, "spec": {"containers": [CONTAINER]}}
    knarr_cluster.client.apply(pod)
    defined = module("example")
    exec(compile(code, "example", "exec"), defined)
    for value in list(defined.values()):
        if not inspect.isfunction(value) or value.__module__ != "example":
            continue
        if inspect.iscoroutinefunction(value) and not inspect.signature(value).parameters:
            asyncio.run(value())
        elif value.__name__.startswith("test_"):
            value(**({"knarr_cluster": knarr_cluster} if inspect.signature(value).parameters else {}))


def test_the_operator_works_and_may_do_what_it_declares(knarr_cluster: Cluster, tmp_path: Path) -> None:
    """As a separate process, with the role that is generated from its declaration. TARGET_KUBECONFIG selects another
    cluster."""
    code = next(each.values[0] for each in examples() if "run(TEAMS" in each.values[0])
    assert code.count("\n") <= 60
    (tmp_path / "teams.py").write_text(code)
    kubeconfig = os.environ.get("TARGET_KUBECONFIG") or str(knarr_cluster.kubeconfig)
    with Client.sync(kubeconfig) as client:
        defined = module("teams")
        exec(compile(code, "teams", "exec"), defined)
        client.apply(roles(defined["TEAMS"]))
        request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
        path = "/api/v1/namespaces/default/serviceaccounts/teams/token"
        token = client.http.call("POST", path, None, request)["status"]["token"]
        (tmp_path / "config").write_text(with_token(Path(kubeconfig), token))
        shop = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop-team", "labels": {"team": "red"}}}
        client.apply(shop)
        operator = subprocess.Popen(
            [sys.executable, tmp_path / "teams.py"], env=os.environ | {"KUBECONFIG": str(tmp_path / "config")}
        )
        try:
            made = client.wait("cm/team", "create", namespace="shop-team", timeout=DEADLINE_SECONDS)
            assert made.data == {"team": "red"}
            client.patch("namespace/shop-team", {"metadata": {"labels": {"team": "blue"}}})
            client.wait("cm/team", "jsonpath={.data.team}=blue", namespace="shop-team", timeout=DEADLINE_SECONDS)
        finally:
            operator.terminate()
            assert operator.wait(DEADLINE_SECONDS) == 0
            client.delete("namespace/shop-team")


def with_token(kubeconfig: Path, token: str) -> str:
    """The same cluster as another user."""
    config = yaml_load_all(kubeconfig.read_bytes())[0]
    for user in config["users"]:
        user["user"] = {"token": token}
    return yaml_dump(config)
