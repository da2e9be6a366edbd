"""Goal: the scenario `failover` kills the API server and measures how long writes are interrupted. Method: a short
run against a separate cluster."""

import json
from pathlib import Path

from bench.scenarios import FAILOVER
from tests.support.clusters import KNARR, cluster, run


def test_failover_shows_the_gap(tmp_path: Path) -> None:
    with cluster(tmp_path, "127.0.0.30") as made:
        before = made.pid("server")
        done = run(KNARR, "load", "failover", *FAILOVER.split(), "-o", "json", KUBECONFIG=str(made.kubeconfig))
        assert done.out, done.err
        result = json.loads(done.out)
        [fault] = result["faults"]
        assert fault["fault"] == f"killed server ({before})"
        assert 0 < fault["gap"] < 60 and made.pid("server") != before
        roles = {row["process"].split()[0] for row in result["processes"]}
        assert roles == {"agent", "controllers", "server", "this"}
        assert made.ok("get", "namespaces", "-l", "knarr.dev/load", "-o", "name") == ""


def test_nodes_of_the_agents_profile_have_certificates_and_get_pod_ranges(tmp_path: Path) -> None:
    scenario = tmp_path / "ranges.py"
    scenario.write_text(
        "async def steps(load):\n"
        "    assert len({node.spec.podCIDR for node in await load.client.list('nodes', labels='knarr.dev/load')}) == 2"
    )
    with cluster(tmp_path, "127.0.0.30") as made:
        command = (KNARR, "load", scenario, "--kubeconfig", made.kubeconfig, "--nodes", "2", "--profile", "agent")
        done = run(*command, "-o", "json")
        assert done.out and not done.err.count("AssertionError"), done.err
        result = json.loads(done.out)
        assert (result["has_feed"], result["uncertified_nodes"]) == (True, 0)
        assert "decide on its watches" in run(*command, "--watches", "3").err
