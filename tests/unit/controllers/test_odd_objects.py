"""Goal: no object that the API accepts makes a controller fail, or plan without bound.

Method: the objects of a small settled cluster get odd values, chosen by a seed. A real server decides which are
accepted, and all controllers reconcile what it stored. ODD_SEEDS=100 searches for longer.
"""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from random import Random

import pytest
import yaml
from knarr import Cluster
from knarr.apiserver.local import Local
from knarr.client.errors import ApiError
from knarr.client.protocol import Object
from knarr.client.resources import NODES, PODS
from knarr.controllers import load
from knarr.controllers.runtime.declare import META_PATHS, Catalog, Meta, Question
from knarr.kits.text.timestamps import format_time

from tests.unit.controllers.access.test_certificates import CLIENT, asked, authority
from tests.unit.controllers.odd_values import RESOURCES, SEEDS, odd_objects, stored
from tests.unit.controllers.support import START, World, settle

CONTROLLERS = load()
SETTINGS = authority()
CHANGES = 150
WRITES_MAX = 2000


class WholeWorld(World):
    """All controllers, with a catalog, and with responses for the autoscaler."""

    def __init__(self, items: list[Object]) -> None:
        super().__init__(*CONTROLLERS, settings=SETTINGS)
        catalog = Catalog({kind: view.lens(Meta, META_PATHS) for kind, view in self.sources.items()}, complete=True)
        for views in self.views.values():
            views.catalog = catalog
        for item in items:
            self.put(RESOURCES[item["kind"]], item)

    def respond(self, question: Question) -> Object | ApiError:
        if question.path.endswith("/scale"):
            return {"spec": {"replicas": 1}, "status": {"replicas": 1, "selector": "app=web"}}
        if "metrics.k8s.io/v1beta1/" in question.path:
            containers = [{"name": "c", "usage": {"cpu": "80m", "memory": "1Mi"}}]
            usage = {"timestamp": format_time(self.now), "window": "15s", "containers": containers}
            return {"items": [{"metadata": pod["metadata"], **usage} for pod in self.of(PODS)]}
        return super().respond(Question(question.path.partition("?")[0]))


@pytest.fixture(scope="module")
def server() -> Iterator[Local]:
    with Cluster(controllers=()) as cluster:
        yield cluster._running()[0].local


@pytest.fixture(scope="module")
def ordinary(server: Local) -> list[Object]:
    """The cluster's objects, including those that the controllers create."""
    items = yaml.safe_load(Path(__file__).with_name("ordinary_objects.yaml").read_text())
    request = {"request": asked("ada", "staff"), "signerName": CLIENT, "usages": ["client auth"]}
    items.append({"kind": "CertificateSigningRequest", "metadata": {"name": "ada"}, "spec": request})
    w = WholeWorld([stored(server, item) for item in items])
    settle(w)
    for number, pod in enumerate(w.of(PODS), 1):
        address = f"10.244.0.{number}"
        status = {
            "podIP": address,
            "podIPs": [{"ip": address}],
            "startTime": format_time(START),
            "qosClass": "Burstable",
        }
        w.put(PODS, pod | {"status": pod["status"] | status})
    w.settle()
    return [stored(server, item | {"kind": resource.kind}) for (resource, _, _), item in w.objects.items()]


@pytest.mark.parametrize("seed", SEEDS)
def test_every_controller_handles_what_the_api_accepts(server: Local, ordinary: list[Object], seed: int) -> None:
    rng = Random(seed)
    items = odd_objects(server, ordinary, rng, CHANGES)
    deleted = {"deletionTimestamp": format_time(START), "deletionGracePeriodSeconds": 30}
    w = WholeWorld([item | {"metadata": item["metadata"] | deleted} if rng.random() < 0.05 else item for item in items])
    check_all_plans(w)


@pytest.mark.parametrize(
    ("kind", "change"),
    [
        ("StatefulSet", {"spec": {"replicas": 2**31 - 1}}),
        ("ControllerRevision", {"data": {"spec": 1}}),
        ("CronJob", {"status": {"active": [{}], "lastScheduleTime": "9999-12-31T23:59:59Z"}}),
        ("Job", {"spec": {"activeDeadlineSeconds": 2**63 - 1}}),
        ("Pod", {"status": {"startTime": "9999-12-31T23:59:59Z"}}),
        ("ReplicaSet", {"metadata": {"annotations": {"deployment.kubernetes.io/revision": "\N{SUPERSCRIPT TWO}"}}}),
    ],
)
def test_extreme_values_are_handled(server: Local, ordinary: list[Object], kind: str, change: Object) -> None:
    def changed(item: Object) -> Object:
        parts = {key: item.get(key, {}) | part if isinstance(part, dict) else part for key, part in change.items()}
        return stored(server, item | parts)

    check_all_plans(WholeWorld([changed(item) if item["kind"] == kind else item for item in ordinary]))


def test_an_address_that_only_an_earlier_release_accepted_is_handled(ordinary: list[Object]) -> None:
    change = {"subsets": [{"addresses": [{"ip": "010.0.0.1"}]}]}
    check_all_plans(WholeWorld([item | change if item["kind"] == "Endpoints" else item for item in ordinary]))


def test_a_node_with_an_invalid_address_is_left_out_of_load_balancers(server: Local, ordinary: list[Object]) -> None:
    w = WholeWorld(ordinary)
    for node, address in zip(w.of(NODES), ("nonsense", "010.0.0.2"), strict=True):
        status = node["status"] | {"addresses": [{"type": "InternalIP", "address": address}]}
        w.put(NODES, stored(server, node | {"status": status}))
    (write,) = w.plan("service-lb", "default/web").writes
    assert [entry["ip"] for entry in write.body["status"]["loadBalancer"]["ingress"]] == ["10.0.0.2"]


def check_all_plans(w: World) -> None:
    keys = w.told() + [(controller.name, key) for controller in CONTROLLERS for key in controller.initial]
    keys += [("garbage-collector", item["metadata"]["uid"]) for item in w.objects.values()]
    for _ in range(2):
        for controller, key in keys:
            assert len(w.plan(controller, key).writes) <= WRITES_MAX, (controller, key)
        w.now += timedelta(hours=1)
