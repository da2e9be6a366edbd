"""Goal: a restart of a whole pod survives a restart of the agent. Method: real containers; the agent is replaced
while the init container runs for the second time."""

from pathlib import Path

from tests.cluster.agent.node import TestNode


async def test_a_new_agent_finishes_the_restart_of_a_pod(tmp_path: Path) -> None:
    def shell(script: str, **fields: object) -> dict[str, object]:
        mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("state", "host")]
        return {"command": ["sh", "-c", script], "volumeMounts": mounts, **fields}

    (host := tmp_path / "host").mkdir()
    wait = "n=2; until [ -e /host/go ]; do sleep 0.1; done"
    init = shell(f"n=1; if [ -e /state/env ]; then {wait}; fi; echo \"RUN='$n'\" >/state/env", name="init")
    source = shell(
        "echo run $RUN; [ $RUN = 2 ] || exit 3; exec sleep 600",
        env=[{"name": "RUN", "valueFrom": {"fileKeyRef": {"volumeName": "state", "path": "env", "key": "RUN"}}}],
        restartPolicy="Never",
        restartPolicyRules=[{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [3]}}],
    )
    other = shell("trap 'exit 1' TERM; sleep 600 & wait")
    volumes = [{"name": "state", "emptyDir": {}}, {"name": "host", "hostPath": {"path": str(host)}}]
    async with TestNode(tmp_path) as node:

        def runs(field: str) -> list[tuple[object, ...]]:
            return [(each["restartCount"], *each["state"]) for each in node.status("p").get(field, ())]

        node.run("p", source, other, initContainers=[init], volumes=volumes, restartPolicy="Never")
        await node.api.until(lambda: runs("initContainerStatuses") == [(1, "running")])
        address = node.status("p")["podIP"]
        await node.stop_agent()
        await node.start_agent()
        (host / "go").touch()
        await node.until_ready("p")
        assert runs("initContainerStatuses") + runs("containerStatuses") == [(1, "terminated"), *[(1, "running")] * 2]
        assert node.status("p")["podIP"] == address
        await node.until_logged("p", "run 2")
        assert await node.logs("p", previous="true") == "run 1\n"
