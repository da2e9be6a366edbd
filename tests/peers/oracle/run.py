"""Compare knarr's controllers with a stock kube-controller-manager: the same changes, made through knarr's API on
hollow nodes, must lead to the same objects.

usage: python -m tests.peers.oracle.run [SCENARIO ...]

Needs no root. Prints what differs and exits with 1 where something does. Generated names, uids, addresses and times are
left out (same.py). scenarios.py lists the changes.
"""

import asyncio
import os
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from knarr import Client, Cluster

from tests.api.aggregated import serving
from tests.peers.oracle import scenarios
from tests.peers.oracle.same import Dump, difference, dump
from tests.support.programs import program

Scenario = Callable[[scenarios.Space], Awaitable[None]]

OTHERS = ("local_path",)
"""What kube-controller-manager leaves to others: they run beside it."""
NODES = 3
SETTLED_SECONDS = 2.5
SETTLED_MAX_SECONDS = 60.0
FLAGS = (
    "--use-service-account-credentials=false",
    "--leader-elect=false",
    "--allocate-node-cidrs=false",
    "--authentication-skip-lookup",
    "--secure-port=0",
    "--node-monitor-grace-period=24h",
    "--kube-api-qps=1000",
    "--kube-api-burst=1000",
)


@contextmanager
def stock(cluster: Cluster, binary: Path) -> Iterator[None]:
    """kube-controller-manager beside a cluster that has no controllers."""
    pki = cluster.kubeconfig.parent / "pki"
    files = (
        f"--kubeconfig={cluster.kubeconfig}",
        f"--service-account-private-key-file={pki / 'sa.key'}",
        f"--root-ca-file={pki / 'ca.crt'}",
    )
    log = Path(os.environ.get("LOG", os.devnull))
    with log.open("wb") as out:
        running = subprocess.Popen([binary, *files, *FLAGS], stdout=out, stderr=subprocess.STDOUT)
        try:
            yield
            assert running.poll() is None, "kube-controller-manager has ended: LOG=FILE keeps what it says"
        finally:
            running.terminate()
            running.wait()


@contextmanager
def metrics_adapter(cluster: Cluster) -> Iterator[None]:
    """Serves the external metrics `idle` and `busy` to the scenario autoscaler-zero."""
    group = "external.metrics.k8s.io"
    with tempfile.TemporaryDirectory() as folder, serving(Path(folder), cluster.client) as backend:
        backend.paths[f"/apis/{group}/v1beta1"] = {
            "resources": [{"name": "idle", "kind": "ExternalMetricValueList", "namespaced": True, "verbs": ["get"]}]
        }
        for name, value in (("idle", "0"), ("busy", "2")):
            values = {"apiVersion": f"{group}/v1beta1", "kind": "ExternalMetricValueList", "items": [{"value": value}]}
            backend.paths[f"/apis/{group}/v1beta1/namespaces/autoscaler-zero/{name}"] = values
        cluster.client.create(backend.api_service(group, "v1beta1"))
        cluster.client.wait(f"apiservice/v1beta1.{group}", "condition=Available")
        yield


async def settled(client: Client, namespace: str) -> Dump:
    """The namespace's objects once they stay as they are."""
    loop = asyncio.get_running_loop()
    end, last, since = loop.time() + SETTLED_MAX_SECONDS, await dump(client, namespace), loop.time()
    while loop.time() < min(end, since + SETTLED_SECONDS):
        await asyncio.sleep(0.5)
        now = await dump(client, namespace)
        if now != last:
            last, since = now, loop.time()
    return last


async def play(cluster: Cluster, chosen: dict[str, Scenario]) -> dict[str, Dump | str]:
    """Every scenario in a namespace of its own, all at once; what is left, or what went wrong."""

    async def one(name: str, scenario: Scenario) -> Dump | str:
        async with Client(cluster.kubeconfig, namespace=name) as client:
            await client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
            await client.wait("serviceaccount/default", "create")
            try:
                await scenario(scenarios.Space(client, name))
            except Exception as error:  # noqa: BLE001 - it is reported as a difference
                return f"{type(error).__name__}: {error}"
            return await settled(client, name)

    answers = await asyncio.gather(*(one(name, scenario) for name, scenario in chosen.items()))
    return dict(zip(chosen, answers, strict=True))


def main() -> int:
    wanted = sys.argv[1:]
    chosen = {name: scenario for name, scenario in scenarios.ALL.items() if not wanted or name in wanted}
    binary = program("kube-controller-manager")
    with Cluster() as cluster, metrics_adapter(cluster):
        cluster.add_nodes(NODES)
        ours = asyncio.run(play(cluster, chosen))
    with Cluster(controllers=OTHERS) as cluster, metrics_adapter(cluster), stock(cluster, binary):
        cluster.add_nodes(NODES)
        theirs = asyncio.run(play(cluster, chosen))
    different = 0
    for name in chosen:
        text = difference(theirs[name], ours[name])
        different += bool(text)
        print(f"{name}: {'DIFFERS' if text else 'same'}{text}", flush=True)
    print(f"{len(chosen) - different} of {len(chosen)} lead to the same objects")
    return int(different > 0)


if __name__ == "__main__":
    sys.exit(main())
