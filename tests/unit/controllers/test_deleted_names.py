"""Goal: the server and the controllers keep nothing under a name that was deleted. Method: objects of many kinds are
created and deleted, and then the attributes of all of knarr's Python objects are searched for their names."""

import gc
import sys
from collections import deque

from knarr.client.protocol import Resource
from knarr.controllers.runtime import shares, sources
from knarr.testing.cluster import Cluster

from tests.support.own_process import in_own_process
from tests.support.polling import eventually

MARK = "deletedname"
# These have a limit, or drop old entries when new ones come.
BOUNDED = {
    "Correlator._buckets",
    "Correlator._similar",
    "FairRate._debts",
    "Recorder._sent",
    "RowSummaries.by_uid",  # Has the rows of the last read. The next read drops those that are gone.
    "Runner._debounced_until",
    "Runner._expected",
    "Runner._status_written_at",
}


def has_mark(value, depth=5):
    if isinstance(value, str):
        return MARK in value.lower()
    if isinstance(value, Resource):
        value = [value.group]
    if isinstance(value, dict):
        value = [*value.copy().items()]
    is_container = isinstance(value, list | tuple | set | frozenset | deque)
    return is_container and depth > 0 and any(has_mark(each, depth - 1) for each in list(value))


def tables_with_mark():
    """The mutable containers in knarr's modules and objects that have the mark, at some depth."""
    gc.collect()
    owners = [(name, vars(module)) for name, module in list(sys.modules.items()) if name.startswith("knarr.")]
    for each in gc.get_objects():
        kind = type(each)
        if isinstance(kind.__module__, str) and kind.__module__.startswith(
            ("knarr.controllers", "knarr.apiserver", "knarr.kits", "knarr.client")
        ):
            slots = {name: getattr(each, name, None) for name in getattr(kind, "__slots__", ())}
            owners.append((kind.__name__, slots | getattr(each, "__dict__", {})))
    return {
        f"{owner}.{name}"
        for owner, attributes in owners
        for name, value in list(attributes.items())
        if isinstance(value, dict | list | set | deque) and has_mark(value)
    }


def namespaced_objects(name):
    spec = {"containers": [{"name": "c", "image": name, "resources": {"requests": {"cpu": "1m"}}}]}
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    selector = {"matchLabels": {"app": name}}
    job = {"template": template | {"spec": spec | {"restartPolicy": "Never"}}}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
    specs = {
        **{
            ("apps/v1", kind): {"selector": selector, "template": template}
            for kind in ("Deployment", "StatefulSet", "DaemonSet")
        },
        ("batch/v1", "Job"): job,
        ("batch/v1", "CronJob"): {"schedule": "* * * * *", "jobTemplate": {"spec": job}},
        ("v1", "Service"): {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]},
        ("v1", "PersistentVolumeClaim"): {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Mi"}},
        },
        ("v1", "ResourceQuota"): {"hard": {"pods": "99"}},
        ("policy/v1", "PodDisruptionBudget"): {"selector": selector, "minAvailable": 1},
        ("autoscaling/v2", "HorizontalPodAutoscaler"): {"scaleTargetRef": target, "maxReplicas": 2},
    }
    metadata = {"name": name, "namespace": name}
    for (api_version, kind), each in specs.items():
        yield {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": each}


def global_objects(name):
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"plural": "things", "kind": "Thing"}
    spec = {"group": f"{name}.test", "scope": "Cluster", "names": names, "versions": [version]}
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    yield definition | {"metadata": {"name": f"things.{name}.test"}}
    yield {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    yield {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}


@in_own_process
def test_nothing_is_kept_under_a_deleted_name():
    sources._FORMER_SECONDS = 0.0
    shares.FREE_SECONDS = 0.0  # as on a slow host
    names = [f"{MARK}{number}" for number in range(2)]
    with Cluster() as cluster:
        client = cluster.client
        cluster.add_nodes(1)
        for name in names:
            for each in (*global_objects(name), *namespaced_objects(name)):
                client.create(each)
        assert eventually(lambda: all(len(client.list("pods", name)) >= 4 for name in names))
        assert eventually(lambda: "Catalog.entries" in tables_with_mark())
        for name in names:
            for each in global_objects(name):
                client.delete(each["kind"], each["metadata"]["name"])

        def is_forgotten():
            cluster.advance(minutes=1)
            kept = tables_with_mark() - BOUNDED
            assert not kept, kept
            return True

        assert eventually(lambda: not any(each["metadata"]["name"] in names for each in client.list("namespaces")))
        assert eventually(is_forgotten)
