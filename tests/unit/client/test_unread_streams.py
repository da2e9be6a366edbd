"""Goal: streams that nobody reads do not block a client. Method: a server in this process."""

import asyncio
import json
import re

import pytest
from knarr import Cluster
from knarr.client import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.resources import PODS

from tests.support.polling import until

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


@pytest.fixture
async def http():
    with Cluster(controllers=()) as cluster:
        async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as client:
            yield client


async def test_unread_watches_do_not_block_other_responses(http):
    for name in "abc":
        await http.call("POST", CONFIG_MAPS, body={"metadata": {"name": name}, "data": {"key": "x" * 700_000}})
    unread = []
    for _ in range(16):
        unread.append(http.stream(CONFIG_MAPS, params={"watch": "true"}))
        await anext(unread[-1])
    assert len(json.loads(await http.request("GET", CONFIG_MAPS))["items"]) == 3


async def test_cancelled_watches_end_although_their_tracebacks_are_kept(http):
    async def watches_are(count):
        metrics = (await http.request("GET", "/metrics")).decode()
        return int(re.search(r"^apiserver_longrunning_requests\S* (\d+)", metrics, re.M)[1]) == count

    streams = http.watch(PODS), http.stream("/api/v1/pods", params={"watch": "true"})
    tasks = [asyncio.ensure_future(anext(each)) for each in streams]
    await until(lambda: watches_are(2))
    for task in tasks:
        task.cancel()
    await until(lambda: watches_are(0))


async def test_a_cluster_without_controllers_does_not_flood_watches_with_bookmarks(http):
    events = [event async for event in http.watch(PODS, bookmarks=True, timeout_seconds=3)]
    assert len(events) <= 2
