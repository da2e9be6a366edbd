"""A small operator gives each Web a Deployment, and reports the Web as Ready once the Deployment has a ready pod.

To test your own operator, run it as usual, and keep only the two steps at the end.
"""

import asyncio
from typing import Any

from knarr.load.script import Load
from knarr.sdk.client import Client

about = "An operator turns custom objects into pods."
nodes = 10
count = 50
rate = 3  # Low, because Kubernetes limits its controllers to 20 requests a second.
latency_limits = {"ready web": 10}

SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "webs.load.knarr.dev"},
    "spec": {
        "group": "load.knarr.dev",
        "scope": "Namespaced",
        "names": {"kind": "Web", "plural": "webs"},
        "versions": [{"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}, "schema": SCHEMA}],
    },
}
WEBS = "webs.load.knarr.dev"
WEB = {
    "apiVersion": "load.knarr.dev/v1",
    "kind": "Web",
    "metadata": {"name": "web"},
    "spec": {"image": "registry.k8s.io/pause:3.10"},
}


def deployment_of(web: Any) -> dict[str, Any]:
    """The Deployment for a Web. Like any operator's objects, it has no label or node selector of the run."""
    labels = {"web": web.metadata.name}
    owner = {"apiVersion": web.apiVersion, "kind": web.kind, "name": web.metadata.name, "uid": web.metadata.uid}
    pod = {"terminationGracePeriodSeconds": 1, "containers": [{"name": "web", "image": web.spec.image}]}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": web.metadata.name, "ownerReferences": [owner]},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    }


async def create_deployments(client: Client) -> None:
    async for event in client.watch(WEBS):
        if event.type == "ADDED":
            await client.create(deployment_of(event.object))


async def report_readiness(client: Client) -> None:
    async for event in client.watch("deployments"):
        if event.type != "DELETED" and event.object.get("status", {}).get("readyReplicas"):
            status = {"conditions": [{"type": "Ready", "status": "True"}]}
            await client.patch(f"{WEBS}/{event.object.metadata.name}", {"status": status}, subresource="status")


async def steps(load: Load) -> None:
    await load.client.create(load.own(CRD))
    await load.client.wait(CRD, "condition=Established")
    # Pause, because in the first five seconds of a new CRD, Kubernetes delays each create by two seconds.
    await load.step("pause", duration=5)
    async with asyncio.TaskGroup() as group:
        operator = [group.create_task(part(load.client)) for part in (create_deployments, report_readiness)]
        await load.step("create", object=WEB)
        await load.step("wait", of="web")
        for task in operator:
            task.cancel()
