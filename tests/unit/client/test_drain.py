"""Goal: draining handles the pods that cannot be evicted as kubectl does. Method: a control plane without nodes."""

from knarr import Cluster
from knarr.client import drain
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig


async def test_a_pod_that_leaves_with_its_namespace_is_waited_for():
    with Cluster(controllers=()) as cluster:
        client, meta = cluster.client, {"name": "p", "namespace": "old", "finalizers": ["a.example/b"]}
        client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "old"}})
        client.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}, namespace="old")
        spec = {"containers": [{"name": "c", "image": "i"}]}
        client.create({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec})
        client.delete("namespace/old")
        client.delete("pod/p", namespace="old")
        said = []
        async with HttpClient(load_kubeconfig(cluster.kubeconfig)) as http:
            pod = await http.get(drain.PODS, "p", "old")
            client.patch("pod/p", {"metadata": {"finalizers": None}}, namespace="old")
            errors = [
                error async for error in drain.remove(http, [pod], drain.DrainOptions(), said.append, said.append)
            ]
    assert (errors, said) == ([], ["evicting pod old/p", "pod/p evicted"])
