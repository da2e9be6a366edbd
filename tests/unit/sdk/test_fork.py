"""Goal: clients and clusters work in a forked child, and the parent's keep working. Method: a new interpreter that
forks while it has both, because this one has the threads of other tests."""

from __future__ import annotations

import subprocess
import sys

from polling import DEADLINE_SECONDS

PROGRAM = """
import multiprocessing
from knarr import Client, Cluster

def default_namespace(client):
    return client.get("namespace/default").metadata.name

def in_child():
    with Client.sync(cluster.kubeconfig) as new, Cluster(controllers=()) as own:
        return [default_namespace(client) for client in (cluster.client, new, own.client)]

with Cluster(controllers=()) as cluster:
    default_namespace(cluster.client)
    pool = multiprocessing.get_context("fork").Pool(1)
    print(*pool.apply(in_child), default_namespace(cluster.client))
print("stopped while the child lives")
pool.terminate()
"""


def test_clients_and_clusters_work_after_fork() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=DEADLINE_SECONDS)
    assert done.stdout == "default default default default\nstopped while the child lives\n", done.stderr
