"""Goal: pods end gracefully when the host shuts down, and come back with their volumes. Method: real containers; in
place of the boot, mounts and cgroups are removed between two runs of the agent."""

from pathlib import Path

import pytest
from knarr.agent.config import instance_id
from knarr.agent.host import mounts
from knarr.agent.host.cgroups import Cgroups

from tests.cluster.agent.node import TestNode

SCRIPT = "trap 'echo term >>/d/log; exit 0' TERM; cat /s/k >>/d/log; touch /up; while :; do sleep 0.05; done"
CONTAINER = {
    "command": ["sh", "-c", SCRIPT],
    "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >>/d/log"]}}},
    "readinessProbe": {"exec": {"command": ["test", "-e", "/up"]}, "timeoutSeconds": 30},
    "volumeMounts": [{"name": "d", "mountPath": "/d"}, {"name": "s", "mountPath": "/s"}],
}
VOLUMES = [{"name": "d", "emptyDir": {}}, {"name": "s", "secret": {"secretName": "s"}}]
POLICIES = {"always": "Always", "job": "OnFailure", "once": "Never"}


@pytest.mark.parametrize("runtime", ["cri", "docker"])
async def test_pods_stop_gracefully_at_shutdown_and_run_again_after_boot(tmp_path: Path, runtime: str) -> None:
    async with TestNode(tmp_path, runtime) as node:
        node.api.put("secrets", {"metadata": {"name": "s"}, "data": {"k": "c3RhcnQK"}})  # "start\n"
        for name, policy in POLICIES.items():
            node.run(name, CONTAINER, volumes=VOLUMES, restartPolicy=policy, terminationGracePeriodSeconds=60)
        for name in POLICIES:
            await node.until_ready(name)
        assert node.agent is not None
        await node.agent.shut_down()
        assert node.condition("Ready") == ("False", "node is shutting down")
        assert [node.status(name)["phase"] for name in POLICIES] == ["Running", "Running", "Failed"]
        assert not any(map(node.ready, POLICIES)) and node.reserved_addresses() == set()

        await node.stop_agent()
        mounts.unmount_below(node.config.pods_dir)
        Cgroups.detect().remove_node(instance_id(node.config))
        await node.start_agent()

        for name in ("always", "job"):
            await node.until_ready(name)
            uid = (node.api.get("pods", name) or {})["metadata"]["uid"]
            log = node.config.pods_dir / uid / "volumes/kubernetes.io~empty-dir/d/log"
            assert log.read_text().split() == ["start", "hook", "term", "start"]
            assert node.container(name)["restartCount"] == 1
        await node.until_only_addresses_of("always", "job")
