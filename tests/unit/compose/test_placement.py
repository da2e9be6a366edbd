"""Goal: services that are connected by data run on one node, and nothing restarts only to say so.
Method: a control plane in this process, with three hollow nodes, and projects that are placed and then written."""

import itertools
from dataclasses import replace

import pytest
from knarr import Cluster
from knarr.client import HttpClient, load_kubeconfig, resources
from knarr.client.errors import Forbidden
from knarr.client.wire import Blocking, finish
from knarr.cluster.refusal import Refusal
from knarr.compose.convert import convert
from knarr.compose.names import PART_OF
from knarr.compose.placement.constraints import HOSTNAME
from knarr.compose.placement.decision import place
from knarr.compose.placement.templates import attract, group_label, pin, pinned_host
from knarr.compose.service import Target
from knarr.compose.stored import Stored, service_of
from knarr.controllers.storage.local_path import CREATED
from knarr.kits.objects import at, is_active, name_of
from knarr.volumes.conventions.backups import host_of
from knarr.volumes.master import binding

from tests.support.polling import eventually
from tests.unit.compose.projects import application, bind, port, project, volume

NAMESPACES = (f"shop-{number}" for number in itertools.count())
NODES = ("node-1", "node-2", "node-3")
TASK = {"restart": "no"}
LOCAL_PORT = {"ports": [port(80, "8080", host_ip="127.0.0.1")]}


def uses(*names, binds=()):
    return {"volumes": [*(volume(name, f"/{name}") for name in names), *(bind(each, "/bound") for each in binds)]}


def constrained(*constraints):
    return {"deploy": {"placement": {"constraints": list(constraints)}}}


def on(node):
    return constrained(f"node.hostname == {node}")


def needing(cpus):
    return {"deploy": {"resources": {"reservations": {"cpus": cpus}}}}


@pytest.fixture(scope="module")
def client():
    with Cluster() as cluster:
        assert tuple(cluster.add_nodes(3)) == NODES
        client = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
        labels = (
            {"node-role.kubernetes.io/control-plane": "", "disk": "ssd"},
            {"disk": "SSD", "kubernetes.io/arch": "arm64"},
            {},
        )
        for name, own in zip(NODES, labels, strict=True):
            metadata = {
                "labels": {"kubernetes.io/arch": "amd64"} | own,
                "annotations": {binding.VOLUMES_DIRECTORY: "/v"},
            }
            finish(client.patch(resources.NODES, name, {"metadata": metadata}))
        yield client


class Shop:
    def __init__(self, client):
        self.client = client
        self.namespace = next(NAMESPACES)
        finish(client.create(resources.NAMESPACES, {"metadata": {"name": self.namespace}}))
        self.stored = Stored(client, self.namespace, {PART_OF: "shop"})

    def place(self, services, here="node-1", inactive=None):
        """inactive: the services of other profiles."""
        read = project(services)
        if inactive:
            read = replace(read, every_profile=project(services | inactive).config)
        self.application = convert(read, Target(is_known=True, node=here))
        self.components = {each.title: each for each in self.application.components}
        self.placements = place(self.stored, self.application)
        return self.placements.of

    def write(self):
        self.placements.record(self.stored)
        for claim in self.application.claims:
            if not self.stored.find(claim["kind"], name_of(claim)):
                self.stored.create(claim)
        for each in self.application.components:
            if not each.restarts.is_job or not self.stored.find("Job", each.name):
                self.stored.write(each.workload)

    def up(self, services, **rest):
        self.place(services, **rest)
        self.write()

    def volume(self, claim):
        name = eventually(lambda: self.stored.find("PersistentVolumeClaim", claim)["spec"].get("volumeName"))
        return finish(self.client.get(resources.PERSISTENT_VOLUMES, name))

    def fill(self, *claims):
        """Hollow nodes create no directories."""
        for claim in claims:
            patch = {"metadata": {"annotations": {CREATED: "true"}}}
            finish(self.client.patch(resources.PERSISTENT_VOLUMES, name_of(self.volume(claim)), patch))

    def nodes_of(self, service):
        pods = [each for each in self.stored.pods() if service_of(each) == service and is_active(each)]
        return {each["spec"].get("nodeName") for each in pods} - {None}

    def set_node(self, name, **spec):
        finish(self.client.patch(resources.NODES, name, {"spec": spec}))

    def move(self, claim, node):
        """As `volume move` and `volume restore --node` do."""
        placed = binding.placed_on(self.volume(claim), finish(self.client.get(resources.NODES, node)))
        name = name_of(placed)
        finish(binding.publish(self.client, placed))
        eventually(
            lambda: at(finish(self.client.get(resources.PERSISTENT_VOLUMES, name)), "status", "phase") == "Bound"
        )
        self.stored.delete(self.stored.pods())

    def hide_cluster(self, monkeypatch):
        """As for a tenant."""
        list_all = HttpClient.list

        def list_in_namespace(client, resource, namespace="", **options):
            if not namespace:
                raise Forbidden(403, "Forbidden", "only for administrators")
            return list_all(client, resource, namespace, **options)

        monkeypatch.setattr(HttpClient, "list", list_in_namespace)


@pytest.fixture
def shop(client):
    made = Shop(client)
    yield made
    made.stored.delete(made.stored.own("Deployment", "Job"))
    eventually(lambda: not made.stored.pods())
    for name in NODES:
        made.set_node(name, unschedulable=None, taints=None)


DJANGO = {"collectstatic": TASK | uses("static"), "web": uses("media"), "nginx": uses("static", "media")}


def test_volumes_that_a_service_needs_together_are_made_on_one_node_before_any_pod(shop):
    places = shop.place(DJANGO | {"worker": {}})
    for claim in shop.application.claims:
        shop.stored.create(claim)
    node = places["nginx"].fixed_node
    assert host_of(shop.volume("static")) == host_of(shop.volume("media")) == node
    assert places["collectstatic"] == places["web"] == ([node], node, "")
    assert places["worker"] == (list(NODES), "", "")


def test_a_new_volume_joins_those_of_its_group(shop):
    shop.up({"db": uses("data") | on("node-3")})
    shop.up({"db": uses("data"), "backup": TASK | uses("data", "dumps"), "viewer": uses("dumps")})
    assert host_of(shop.volume("dumps")) == "node-3"


def test_a_claim_that_has_no_volume_yet_joins_its_group(shop):
    shop.stored.create(application({"web": uses("media")}).claims[0])
    shop.place({"web": uses("media"), "nginx": uses("media") | on("node-2")})
    shop.placements.record(shop.stored)
    assert host_of(shop.volume("media")) == "node-2"


@pytest.mark.parametrize("is_tenant", [False, True])
def test_a_second_user_of_a_volume_changes_no_pod(shop, monkeypatch, is_tenant):
    if is_tenant:
        shop.hide_cluster(monkeypatch)
    shop.up({"db": uses("data")})
    before = shop.components["db"].workload
    shop.place({"db": uses("data"), "backup": TASK | uses("data", "archive")})
    assert shop.components["db"].workload == before


def test_a_tenants_one_off_service_gets_all_volumes_of_its_group_onto_its_node(shop, monkeypatch):
    shop.hide_cluster(monkeypatch)
    assert shop.place(DJANGO)["web"] == (None, "", "")
    for item in (*shop.application.claims, shop.components["collectstatic"].workload):
        shop.stored.create(item)
    assert host_of(shop.volume("static")) == host_of(shop.volume("media"))


@pytest.mark.parametrize("here", NODES)
def test_a_volume_is_made_where_another_profile_will_need_it(shop, tmp_path, here):
    backup = {"backup": TASK | uses("data", binds=[tmp_path])}
    shop.up({"db": uses("data")}, here=here, inactive=backup)
    before = shop.components["db"].workload
    assert shop.place({"db": uses("data")} | backup, here=here)["backup"].fixed_node == here
    assert shop.components["db"].workload == before


def test_volumes_that_only_another_profile_connects_are_made_on_one_node(shop):
    services = {"db": uses("data") | needing("1"), "web": uses("media") | needing("1")}
    places = shop.place(services, inactive={"backup": TASK | uses("data", "media")})
    assert places["db"] == places["web"]


def test_another_profiles_conflict_blocks_nothing(shop, tmp_path):
    shop.up({"db": uses("data") | on("node-2")})
    inactive = {"backup": uses("data", binds=[tmp_path]) | {"dns": ["10.0.0.1"]}}
    assert shop.place({"db": uses("data")}, inactive=inactive)["db"].fixed_node == "node-2"


def test_services_follow_a_moved_volume_without_another_up(shop):
    services = {"db": uses("data") | LOCAL_PORT, "reader": uses("data")}
    shop.up(services)
    eventually(lambda: shop.nodes_of("db") == {"node-1"})
    shop.move("data", "node-3")
    eventually(lambda: shop.nodes_of("db") == shop.nodes_of("reader") == {"node-3"})
    before = shop.components["db"].workload
    assert shop.place(services)["db"].fixed_node == "node-3"
    assert shop.components["db"].workload == before
    move = f"knarr volume move data -n {shop.namespace} --to node-1"
    assert shop.placements.warnings == [
        f"the port 8080 of db is on localhost of the node node-3. To have it here, run `{move}`"
    ]


def test_a_bind_mount_beside_a_distant_volume_is_refused_until_that_is_moved(shop, tmp_path):
    shop.up({"db": uses("data"), "other": uses("data") | on("node-2")})
    shop.fill("data")
    services = {"db": uses("data", binds=[tmp_path])}
    with pytest.raises(Refusal, match="data is on the node node-2, but db has a bind mount on this node") as refusal:
        shop.place(services)
    assert f"Run `knarr volume move data -n {shop.namespace} --to node-1`, and then" in refusal.value.hint
    shop.move("data", "node-1")
    assert shop.place(services)["db"].fixed_node == "node-1"


def test_volumes_on_two_nodes_cannot_be_used_together(shop):
    shop.up({"a": uses("x") | on("node-2"), "b": uses("y", "z") | on("node-3")})
    shop.fill("x", "y", "z")
    with pytest.raises(Refusal, match="the volume x is on the node node-2, and the volume y on node-3") as refusal:
        shop.place({"both": uses("x", "y", "z")})
    assert f"`knarr volume move x -n {shop.namespace} --to node-3`" in refusal.value.hint


def test_a_constraint_does_not_part_a_service_from_its_volume(shop):
    shop.up({"db": uses("data") | on("node-2")})
    shop.fill("data")
    with pytest.raises(Refusal, match="on the node node-2, which the constraints of db exclude") as refusal:
        shop.place({"db": uses("data") | on("node-3")})
    assert (
        f"`knarr compose stop db`, then `knarr volume move data -n {shop.namespace} --to node-3`" in refusal.value.hint
    )


def test_a_volume_without_a_directory_is_deleted_instead_of_moved(shop):
    shop.up({"db": uses("data") | on("node-2")})
    with pytest.raises(Refusal) as refusal:
        shop.place({"db": uses("data") | on("node-3")})
    assert f"`knarr compose stop db`, then `knarr delete pvc data -n {shop.namespace}` (no" in refusal.value.hint


def test_the_volume_of_a_service_without_replicas_gets_no_node_yet(shop):
    shop.up({"db": uses("data") | on("node-2") | {"scale": 0}})
    shop.up({"db": uses("data") | on("node-3")})
    assert host_of(shop.volume("data")) == "node-3"


def test_a_bind_mount_does_not_move_to_another_node(shop, tmp_path):
    services = {"db": uses("data", binds=[tmp_path])}
    shop.up(services)
    with pytest.raises(Refusal, match=f"db has its data in {tmp_path} on the node node-1, and this is node-2"):
        shop.place(services, here="node-2")


def test_a_local_port_stays_on_its_node(shop):
    shop.up({"web": LOCAL_PORT}, here="node-2")
    shop.set_node("node-2", unschedulable=True)
    places = shop.place({"web": LOCAL_PORT, "worker": {}}, here="node-1")
    assert places["web"] == ([], "node-2", "web can run only on the node node-2, which is cordoned")
    assert places["worker"].nodes == ["node-1", "node-3"]
    assert pinned_host(shop.components["web"].template) == "node-2"
    assert shop.place({"web": LOCAL_PORT | on("node-1")})["web"].fixed_node == "node-1"


def test_a_new_local_port_brings_a_service_to_this_machine(shop):
    shop.up({"web": on("node-3")})
    eventually(lambda: shop.nodes_of("web"))
    assert shop.place({"web": LOCAL_PORT})["web"].fixed_node == "node-1"


def test_a_port_on_a_nodes_address_needs_that_node(shop):
    address = "192.0.2.3"
    status = {"status": {"addresses": [{"type": "InternalIP", "address": address}]}}
    finish(shop.client.patch(resources.NODES, "node-3", status, subresource="status"))
    published = {"ports": [port(80, "8080", host_ip=address)]}
    shop.up({"web": LOCAL_PORT, "db": uses("data") | on("node-2")})
    assert shop.place({"web": published})["web"].fixed_node == "node-3"
    with pytest.raises(Refusal, match="node-2, but db publishes a port on an address of node-3"):
        shop.place({"db": uses("data") | published})


def test_replicas_with_a_local_port_get_a_node_each(shop):
    assert shop.place({"web": LOCAL_PORT | {"scale": 3}})["web"].nodes == list(NODES)


def test_a_new_group_avoids_cordons_and_taints(shop):
    shop.set_node("node-1", unschedulable=True)
    shop.set_node("node-3", taints=[{"key": "gpu", "effect": "NoSchedule"}])
    assert shop.place({"db": uses("data")})["db"].fixed_node == "node-2"
    shop.set_node("node-2", unschedulable=True)
    with pytest.raises(Refusal, match=r"no node can take db: node-1 is cordoned.* node-3 has the taint"):
        shop.place({"db": uses("data")})


def test_each_group_gets_room_for_all_its_services(shop):
    shop.up({"big": needing("3") | {"deploy": needing("3")["deploy"] | on("node-1")["deploy"]}})
    eventually(lambda: shop.nodes_of("big"))
    services = {name: uses(name[0]) | needing("3") for name in ("a1", "a2", "b1", "b2")}
    places = shop.place(services)
    assert {places["a1"].fixed_node, places["b1"].fixed_node} == {"node-2", "node-3"}
    with pytest.raises(Refusal, match=r"no node has room for a1, a2.*Insufficient cpu"):
        shop.place(services | {"a3": uses("a") | needing("3")})


@pytest.mark.parametrize(("modes", "label"), [(["ReadWriteMany"], ""), (["ReadWriteOnce"], "files")])
def test_a_network_volume_fixes_no_node(shop, modes, label):
    claim = application({"web": uses("files")}).claims[0]
    claim["spec"] |= {"accessModes": modes, "storageClassName": "network"}
    shop.stored.create(claim)
    places = shop.place({"a": uses("files"), "b": uses("files")})
    assert places["a"] == places["b"] == (list(NODES), "", "")
    assert [group_label(each.template) for each in shop.components.values()] == [label, label]


def test_what_release_0_5_has_started_can_stay_as_it_is(shop, tmp_path):
    services = {"db": uses("data"), "backup": TASK | uses("data", binds=[tmp_path]), "web": LOCAL_PORT}
    shop.place(services)
    for title in ("db", "backup"):
        attract(shop.components[title].template, "data")
        pin(shop.components[title].template, "node-1")
    pin(shop.components["web"].template, "")
    shop.write()
    written = {title: each.workload for title, each in shop.components.items()}
    eventually(lambda: shop.nodes_of("web"))
    shop.place(services)
    assert {title: shop.placements.earlier_form(each).workload for title, each in shop.components.items()} == written
    assert "affinity" not in shop.components["db"].template["spec"]
    assert {pinned_host(shop.components["web"].template)} == shop.nodes_of("web")
    shop.place({"db": uses("data")})
    assert shop.placements.earlier_form(shop.components["db"]) is None, "without the bind mount, its pin must go"


@pytest.mark.parametrize(
    ("constraints", "nodes"),
    [
        (["node.hostname==NODE-2"], [1]),
        (["node.hostname != node-2", "Node.Hostname != node-3"], [0]),
        (["node.role == manager"], [0]),
        (["node.role != manager"], [1, 2]),
        (["node.role == Worker"], [1, 2]),
        (["node.role != worker"], [0]),
        (["node.labels.disk == ssd"], [0, 1]),
        (["node.labels.disk != ssd"], [2]),
        (["node.labels.Disk != ssd"], [0, 1, 2]),
        (["node.platform.arch == x86_64", "node.platform.os == linux"], [0, 2]),
        (["node.platform.arch == aarch64"], [1]),
        ([], [0, 1, 2]),
    ],
)
def test_constraints_mean_what_they_mean_in_swarm(shop, constraints, nodes):
    assert shop.place({"web": constrained(*constraints)})["web"].nodes == [NODES[each] for each in nodes]
    shop.stored.create(shop.components["web"].workload, dry_run=True)


@pytest.mark.parametrize(
    ("services", "message"),
    [
        ({"web": constrained("node.id == 2ivku8v2gvtg4")}, "node.id is not supported"),
        ({"web": constrained("engine.labels.os == debian")}, "engine.labels.os is not supported"),
        ({"web": constrained("node.labels. == a")}, "node.labels. is not supported"),
        ({"web": constrained("node.role == boss")}, "boss is not a role"),
        ({"web": constrained("node.hostname = a")}, "not a valid constraint"),
        ({"web": constrained("node.hostname ==")}, "not a valid constraint"),
        ({"web": constrained("node.hostname == node-*")}, "not a valid constraint"),
        ({"web": {"deploy": {"placement": {"preferences": [{"spread": "a"}]}}}}, "preferences: is not supported"),
        ({"web": {"deploy": {"placement": {"max_replicas_per_node": 1}}}}, "per_node: is not supported"),
        ({"web": on("nowhere")}, "no node meets the constraints of web"),
        ({"a": uses("x") | on("node-1"), "b": uses("x") | on("node-2")}, "no node meets the constraints of all"),
        ({"web": uses(binds=["/"]) | on("node-2")}, "on the node node-1, which the constraints of web exclude"),
    ],
)
def test_a_placement_that_cannot_be_obeyed_is_refused(shop, services, message):
    with pytest.raises(Refusal, match=message):
        shop.place(services)


def test_manifests_have_the_constraints_and_name_no_other_node():
    converted = application({"db": uses("data") | on("big"), "web": LOCAL_PORT}, Target())
    requirement = {"key": HOSTNAME, "operator": "In", "values": ["big"]}
    assert str(requirement) in str(converted.components[0].template["spec"]["affinity"])
    assert "selected-node" not in str(converted.objects()) and "nodeSelector'" not in str(converted.objects())
