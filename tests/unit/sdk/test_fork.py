"""Goal: clients work in a forked child, and the parent's keep working. Method: a new interpreter, because this one has
the threads of other tests."""

import subprocess
import sys

from knarr import Cluster

from tests.support.polling import DEADLINE_SECONDS

CLIENTS = """
import multiprocessing, sys
from knarr import Client

def name(client):
    return client.get("namespace/default").metadata.name

def in_child():
    return name(inherited), name(Client.sync(sys.argv[1]))

inherited = Client.sync(sys.argv[1])
name(inherited)
with multiprocessing.get_context("fork").Pool(1) as pool:
    print(*pool.apply(in_child), name(inherited))
"""
CLUSTERS = """
import os
from knarr import Cluster

reader, writer = os.pipe()
with Cluster(controllers=()):
    if os.fork() == 0:
        os.close(writer)
        os.read(reader, 1)
        try:
            Cluster().start()
        except RuntimeError as error:
            os.write(1, str(error).encode())
        os._exit(0)
print("stopped while the child lives", flush=True)
os.close(writer)
os.wait()
if os.fork() == 0:
    with Cluster(controllers=()) as cluster:
        os.write(1, b"\\n" + cluster.client.get("namespace/default").metadata.name.encode())
    os._exit(0)
os.wait()
"""


def output(program: str, *arguments: object) -> str:
    command = [sys.executable, "-c", program, *map(str, arguments)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=DEADLINE_SECONDS, check=True).stdout


def test_clients_work_after_fork(knarr_cluster: Cluster) -> None:
    assert output(CLIENTS, knarr_cluster.kubeconfig) == "default default default\n"


def test_a_forked_child_can_start_a_cluster_unless_the_parents_was_running() -> None:
    stopped, during, after = output(CLUSTERS).splitlines()
    assert stopped == "stopped while the child lives"
    assert during.startswith("a Cluster cannot start in a fork") and after == "default"
