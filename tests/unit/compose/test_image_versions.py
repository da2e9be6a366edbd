"""Goal: each service gets one version of its image on its nodes, and keeps it until the user asks for another.
Method: a control plane in this process, whose nodes answer for a simulated registry."""

import itertools
import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
from knarr import Cluster
from knarr.agent.images.image_list import Entry, entries
from knarr.apiserver.routes import images as route
from knarr.client import ApiError, HttpClient, load_kubeconfig, resources
from knarr.client.wire import Blocking, finish
from knarr.cluster.refusal import Refusal
from knarr.compose import image_data
from knarr.compose.image_data import refuse_losing_image_data
from knarr.compose.image_versions import Images
from knarr.compose.names import PART_OF
from knarr.compose.stored import Stored
from knarr.conventions.container_troubles import Trouble
from knarr.conventions.image_reports import ImageReport
from knarr.conventions.loaded_images import LIST, NAMESPACE
from knarr.diagnosis.pod_facts import Facts
from knarr.kits.objects import is_ready, name_of
from knarr.planning.guard import read_only
from knarr.releasing.images import prepare_images

from tests.support.polling import eventually
from tests.unit.compose.projects import ON_A_NODE, application

NAMESPACES = (f"images-{number}" for number in itertools.count())
OLD, NEW = (f"sha256:{digit * 64}" for digit in "12")


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as made:
        made.nodes = made.add_nodes(2)
        yield made


class Site:
    def __init__(self, cluster):
        self.client = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
        self.stored = Stored(self.client, next(NAMESPACES), {PART_OF: "shop"})
        finish(self.client.create(resources.NAMESPACES, {"metadata": {"name": self.stored.namespace}}))
        self.first, self.second = cluster.nodes
        self.registry = {"web:1": OLD}
        self.caches = {node: {} for node in cluster.nodes}
        self.config = {}
        self.cut_off = set()  # from the registry
        self.older = set()
        self.copies = {}  # by node: the states that it reports next
        self.secrets = []
        self.warnings = []

    def ask(self, _context, node, _namespace, body, _count):
        request = json.loads(body)
        self.secrets = request["secrets"]
        return [self._report(name_of(node), **each)._asdict() for each in request["containers"]]

    def _report(self, node, image, imagePullPolicy):
        cache = self.caches[node]
        if node in self.older:
            return ImageReport(node, "unknown", "it runs an earlier release")
        if (state := next(self.copies.get(node, iter(())), None)) is not None:
            return ImageReport(node, state, "no other node has the image")
        if imagePullPolicy == "Always" or (imagePullPolicy != "Never" and image not in cache):
            if node in self.cut_off or not (digest := image.partition("@")[2] or self.registry.get(image)):
                return ImageReport(node, "failed", "not found")
            cache[image] = cache[f"{image.partition('@')[0]}@{digest}"] = digest
        if image not in cache:
            return ImageReport(node, "absent")
        return ImageReport(node, "present", id="sha256:id", digest=cache[image], config=self.config)

    def images(self, real=None, **keys):
        components = application({"web": keys}).components
        return Images(self.stored, components, lambda *_: None, self.warnings.append, real)

    def converted(self, pull=None, **keys):
        return application({"web": keys}, replace(ON_A_NODE, images=self.images(**keys).prepare(pull)))

    def up(self, pull=None, **keys):
        (web,) = self.converted(pull, **keys).components
        self.stored.write(web.workload)
        return web.container["image"]

    def load(self, digest):
        entry = Entry("docker.io/library/own:1", digest)
        finish(self.client.patch(resources.CONFIG_MAPS, LIST, {"data": {entry.key: entry.text()}}, NAMESPACE))
        for cache in self.caches.values():
            cache[f"own:1-{digest[7:19]}"] = cache[entry.name] = ""

    def run_as_release_0_5(self, **keys):
        self.stored.write(application({"web": keys}).components[0].workload)
        return eventually(lambda: list(filter(is_ready, self.stored.pods())))[0]


@pytest.fixture
def site(cluster, monkeypatch):
    made = Site(cluster)
    monkeypatch.setattr(route, "_ask", made.ask)
    finish(made.client.create(resources.CONFIG_MAPS, {"metadata": {"name": LIST}}, NAMESPACE))
    yield made
    finish(made.client.delete(resources.CONFIG_MAPS, LIST, NAMESPACE))


def test_a_service_keeps_its_digest_until_it_is_pulled(site):
    assert site.up() == f"web:1@{OLD}"
    assert all(cache["web:1"] == OLD for cache in site.caches.values())
    site.registry["web:1"] = site.caches[site.first]["web:1"] = NEW  # Another project has pulled.
    assert site.up() == f"web:1@{OLD}"
    site.images().pull()
    assert site.stored.find("Deployment", "web")["spec"]["template"]["spec"]["containers"][0]["image"].endswith(OLD)
    assert site.up() == f"web:1@{NEW}"
    assert not site.warnings


@pytest.mark.parametrize(
    ("flag", "policy", "expected"),
    [("always", "missing", NEW), (None, "always", NEW), ("missing", "always", OLD), ("never", "always", OLD)],
)
def test_the_flag_replaces_the_pull_policy(site, flag, policy, expected):
    site.up()
    site.registry["web:1"] = NEW
    assert site.up(flag, pull_policy=policy) == f"web:1@{expected}"


def test_nodes_with_different_copies_of_a_tag_get_that_of_the_registry(site):
    site.caches[site.first]["web:1"] = OLD
    site.registry["web:1"] = NEW
    assert site.up() == f"web:1@{NEW}"
    assert all(f"web:1@{NEW}" in cache for cache in site.caches.values())


def test_an_image_that_was_imported_on_a_node_gets_no_digest_that_it_lacks(site):
    site.caches[site.second]["web:1"] = ""
    assert site.up() == "web:1"


def test_an_image_that_no_node_gets_is_refused(site):
    with pytest.raises(Refusal, match=r"web: node .* cannot pull the image web:71: not found"):
        site.up(image="web:71")
    with pytest.raises(Refusal, match="its pull policy forbids a pull"):
        site.up("never")


def test_a_node_that_cannot_pull_stops_only_the_service_that_runs_there(site):
    node = site.run_as_release_0_5()["spec"]["nodeName"]
    site.registry |= {"web:2": NEW, "web:3": NEW}
    site.cut_off = {node}
    with pytest.raises(Refusal, match=f"node {node} cannot pull"):
        site.converted(image="web:2")
    site.cut_off = site.caches.keys() - {node}
    site.converted(image="web:3")
    assert "A pod there would not start" in site.warnings[0]


def test_a_service_keeps_its_claims_while_no_node_can_read_its_image(site):
    site.config = {"Volumes": {"/data": {}}}
    site.older = set(site.caches)
    assert not site.converted().claims and "only what `volumes` lists is kept" in site.warnings[0]
    site.older = set()
    site.up()
    site.older = set(site.caches)
    made = site.converted()
    assert made.components[0].claims == ["web-data"] and made.components[0].container["image"] == f"web:1@{OLD}"


def test_a_plan_pulls_nothing_and_agrees_with_up(site):
    site.config = {"Volumes": {"/data": {}}}
    site.images(read_only(site.client)).foresee()
    assert not any(site.caches.values()) and "`up` reads its new image" in site.warnings.pop()
    site.up()
    assert site.images(read_only(site.client)).foresee() == site.images().prepare()
    assert not site.warnings


def test_a_plans_client_pulls_nothing_even_if_it_is_asked_to(site):
    with pytest.raises(Refusal, match="does not have the image web:1"):
        site.images(read_only(site.client)).prepare()
    assert not any(site.caches.values())


def test_a_loaded_image_gets_a_tag_that_outlasts_the_next_load(site):
    def listed():
        return {
            each.name: each.digest for each in entries(finish(site.client.get(resources.CONFIG_MAPS, LIST, NAMESPACE)))
        }

    site.load(OLD)
    assert site.images(read_only(site.client), image="own:1").foresee()["web"].reference == "own:1-111111111111"
    assert len(listed()) == 1
    assert site.up(image="own:1") == "own:1-111111111111"
    site.load(NEW)
    assert site.up("always", image="own:1") == "own:1-222222222222"
    assert listed()["docker.io/library/own:1-111111111111"] == OLD


@pytest.mark.parametrize("state", ["pulling", "absent"])
def test_a_loaded_image_is_awaited_until_the_deadline(site, monkeypatch, state):
    for name in ("_POLL_SECONDS", "_COPY_POLL_SECONDS"):
        monkeypatch.setattr(f"knarr.releasing.images.{name}", 0)
    site.load(OLD)
    site.copies = {node: itertools.repeat(state) for node in site.caches}
    with pytest.raises(Refusal, match="did not copy the loaded image") as caught:
        site.images(image="own:1").prepare(seconds=0)
    assert "--timeout" in caught.value.hint
    site.copies = {node: itertools.repeat(state, 3) for node in site.caches}
    assert site.up(image="own:1") == "own:1-111111111111" and not site.warnings


def test_a_release_does_not_wait_for_other_nodes_once_its_own_cannot_get_the_image(site):
    node = site.run_as_release_0_5()["spec"]["nodeName"]
    site.load(OLD)
    site.copies = {each: itertools.repeat("failed" if each == node else "pulling") for each in site.caches}
    with pytest.raises(Refusal, match=f"node {node} cannot copy the image .*: no other node has the image"):
        site.converted(image="own:1")


def test_no_node_is_told_to_pull_a_loaded_image_of_any_container(site):
    site.load(OLD)
    site.registry["docker.io/library/own:1"] = NEW
    first = {"name": "first", "image": "docker.io/library/own:1", "imagePullPolicy": "Always"}
    assert not prepare_images(site.client, [workload(site.stored.namespace, initContainers=[first])]).problems
    assert all(NEW not in cache.values() for cache in site.caches.values())


def test_a_service_whose_digest_is_gone_is_told_to_pull_again(site):
    site.up()
    site.cut_off = set(site.caches)
    site.caches = {node: {} for node in site.caches}
    with pytest.raises(Refusal, match="cannot pull") as caught:
        site.up()
    assert "`knarr compose up --pull always`" in caught.value.hint
    site.caches = {node: {"web:1": ""} for node in site.caches}  # It was built again in the nodes' Docker.
    assert site.up() == "web:1"


def test_only_a_new_image_that_no_node_describes_counts_as_unread(site):
    site.up()
    site.older = set(site.caches)
    for image, unread in (("web:1", []), ("web:2", ["whether the image of web has a VOLUME"])):
        images = site.images(image=image)
        images.prepare()
        assert images.unread == unread


def test_the_files_of_a_0_5_container_stop_the_release(site):
    site.run_as_release_0_5()
    site.config = {"Volumes": {"/data": {}}}
    made = site.converted()
    with pytest.raises(Refusal, match="web may have data in its image's VOLUME /data"):
        refuse_losing_image_data(site.stored, made)


def test_the_files_of_several_replicas_stop_the_release(site, monkeypatch):
    site.run_as_release_0_5(scale=2)
    eventually(lambda: len(site.stored.pods()) == 2)
    site.config = {"Volumes": {"/data": {}}}
    made = site.converted(scale=2)
    monkeypatch.setattr(image_data, "fetch_facts", AsyncMock(side_effect=ApiError(403, "Forbidden", "you may not")))
    with pytest.raises(Refusal, match="does not tell: you may not"):
        refuse_losing_image_data(site.stored, made)
    written = Facts(None, False, [], {}, troubles=(Trouble("data-in-image-volume", "web", "/data", "", "/data/rows"),))
    facts = {pod["metadata"]["uid"]: written for pod in site.stored.pods()}
    monkeypatch.setattr(image_data, "fetch_facts", AsyncMock(return_value=facts))
    with pytest.raises(Refusal, match="web has written /data/rows"):
        refuse_losing_image_data(site.stored, made)


def workload(namespace, **spec):
    template = {"spec": {"containers": [{"name": "c", "image": "web:1"}], **spec}}
    return {"kind": "Deployment", "metadata": {"name": "web", "namespace": namespace}, "spec": {"template": template}}


def doubts(prepared):
    return [text for _, images in prepared.images for image in images.values() for text in image.doubts]


def test_a_release_pulls_only_where_its_pods_may_run_with_its_unwritten_login(site):
    metadata = {"name": "new", "namespace": site.stored.namespace}
    others = [
        {"kind": "ServiceAccount", "metadata": metadata, "imagePullSecrets": [{"name": "new"}]},
        {"kind": "Secret", "metadata": metadata, "stringData": {".dockerconfigjson": "{}"}},
    ]
    selector = {"kubernetes.io/hostname": site.second}
    item = workload(site.stored.namespace, serviceAccountName="new", nodeSelector=selector)
    prepared = prepare_images(site.client, [item], others)
    assert (prepared.problems, doubts(prepared)) == ([], [])
    assert [node for node, cache in site.caches.items() if cache] == [site.second]
    assert site.secrets == [{"data": {".dockerconfigjson": "e30="}}]


def test_only_a_user_who_could_create_the_pod_makes_nodes_pull(site, cluster):
    namespace = site.stored.namespace
    tenant = HttpClient(
        replace(load_kubeconfig(cluster.kubeconfig), headers=(("Impersonate-User", "ann"),)), wire=Blocking()
    )
    assert "ann cannot create pods" in doubts(prepare_images(tenant, [workload(namespace)]))[0]
    binding = {
        "metadata": {"name": "ann"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "admin"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann"}],
    }
    finish(site.client.create(resources.ROLE_BINDINGS, binding, namespace))
    label = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
    finish(site.client.patch(resources.NAMESPACES, namespace, label))
    eventually(lambda: "PodSecurity" in doubts(prepare_images(tenant, [workload(namespace, hostPID=True)]))[0])
    assert not any(site.caches.values())
    quota = {"metadata": {"name": "full"}, "spec": {"hard": {"pods": "0"}}}
    finish(site.client.create(resources.RESOURCE_QUOTAS, quota, namespace))
    assert not doubts(prepare_images(tenant, [workload(namespace)]))
    assert all(site.caches.values())
