"""Goal: the node configures its ranges, and gives way to another pod network without cutting off its own pods.
Method: runs the real loop, on a clock that jumps. The links, the rules and the CNI files are stand-ins."""

import asyncio
from ipaddress import IPv4Network
from types import SimpleNamespace as Fake

import pytest
from knarr.agent.node import pod_cidrs
from knarr.network.pod_routes.node_link import NodeLink
from knarr.settings.declarations import Settings

from tests.support.jumping_clock import on_jumping_clock, running
from tests.unit.agent.node.fakes import Steps, config_in

RANGE = ("10.244.1.0/24",)
LINK = NodeLink(IPv4Network("10.0.0.0/24"), 1400)
OFF = {"settings": Settings(disable=("pod-network",))}


class Scene:
    """It is also the Node's status."""

    def __init__(self, directory, monkeypatch):
        self._directory = directory
        self.steps = steps = Steps()
        self.ranges = RANGE
        self.link = LINK
        self.published = self.conflict = self.health = None
        self.replacement = self.unusable = ""
        self.files = []
        self.addresses = Fake(usable=tuple)
        self.prefixes = {}  # the prefix lengths of the links in the node's range
        self.has_table = self.has_bridge = self.bridge_has_pods = self.has_pods = False
        self.register = steps.awaited("register")
        self.request_update = steps.of("update")
        self.conflicts = Fake(report=lambda _, message: setattr(self, "conflict", message))
        edges = {
            "LinkMonitor": lambda _: Fake(check_if_changed=lambda check, *_: check()),
            "link_index": lambda _: self.has_bridge,
            "report_member_health": lambda *report: setattr(self, "health", report[2]),
            "node_link": Fake(read_link=lambda _, tunnels: self.link and self.link._replace(needs_tunnel=tunnels)),
            "routing": Fake(remove=steps.of("remove routes")),
            "links": Fake(ip_json=self._addresses),
            "masquerade": Fake(
                load=lambda *table: steps.append(f"masquerade {table[2]}"), exists=lambda _: self.has_table
            ),
            "cni_plugins": Fake(directory=lambda config: str(config.cni_dir / "bin"), refresh=self._refresh),
            "leftovers": Fake(
                remove_bridge=self._remove_bridge,
                remove_rules=steps.of("rules"),
                remove_cni_results=steps.of("results"),
            ),
            "cni": Fake(
                conf_dir=str,
                write=lambda *file: steps.append(f"write {file[4]}"),
                withdraw=steps.of("withdraw"),
                allow_teardown=lambda _, is_needed: setattr(self, "allows_teardown", is_needed),
            ),
            "cni_files": Fake(
                replacement=lambda *_: self.replacement,
                list_files=lambda _: [Fake(name=name) for name in self.files],
                is_other_network=lambda file, _: file.name != "own",
                why_unusable=lambda *_: self.unusable,
            ),
        }
        for name, edge in edges.items():
            monkeypatch.setattr(pod_cidrs, name, edge)

    def start(self, **settings):
        self.config = config_in(self._directory, **settings)
        self.cidrs = pod_cidrs.PodCidrs(self.config, lambda: self.has_pods)
        return self.cidrs

    async def step(self, **changes):
        vars(self).update(changes)
        self.steps.clear()
        self.cidrs.on_update(None)
        await asyncio.sleep(0.001)
        return self.steps.take()

    def pod_ranges(self):
        return self.ranges

    def lacks_pod_cidr(self):
        return not self.ranges

    def set_link(self, annotation):
        self.published = annotation

    def _refresh(self, _config):
        self.is_refreshed = True

    def _addresses(self, *_):
        return [{"ifname": name, "addr_info": [{}, {"prefixlen": length}]} for name, length in self.prefixes.items()]

    def _remove_bridge(self, _name):
        self.steps.append("bridge")
        self.has_bridge = self.bridge_has_pods
        return not self.has_bridge


@pytest.fixture
def scene(tmp_path, monkeypatch):
    return Scene(tmp_path, monkeypatch)


CONFIGURED = ["masquerade 10.244.0.0/16", "update", "write 1400"]


@pytest.mark.parametrize(
    ("settings", "state", "steps", "link"),
    [
        ({}, {"has_table": True}, CONFIGURED, {"answers_probes": False}),
        ({"proxy_kubeconfig": True, "settings": Settings(pod_routing="vxlan")}, {}, CONFIGURED, {"needs_tunnel": True}),
        ({"proxy_kubeconfig": True}, {"has_table": True}, CONFIGURED[1:], {}),
        ({"proxy_kubeconfig": True}, {"replacement": "cilium"}, CONFIGURED[:2], {"answers_probes": False}),
        ({"proxy_kubeconfig": True, **OFF}, {}, ["withdraw"], {"answers_probes": False}),
        ({"node_ip": "127.0.0.1"}, {}, [*CONFIGURED[:2], "write 0"], None),
        ({"cri_endpoint": "unix:///other"}, {}, [], None),
        ({}, {"ranges": ()}, ["event"], {"answers_probes": False}),
    ],
)
@on_jumping_clock
async def test_the_registration_configures_what_is_this_nodes_to_configure(
    scene, tmp_path, settings, state, steps, link
):
    vars(scene).update(state)
    if "proxy_kubeconfig" in settings:
        settings = settings | {"proxy_kubeconfig": tmp_path}
    await scene.start(**settings).register(scene, Fake(node=scene.steps.of("event")))
    assert scene.steps == ["register", *steps]
    assert scene.published == (None if link is None else LINK._replace(**link).annotation())


@on_jumping_clock
async def test_the_loop_follows_the_ranges_and_reports_rivals(scene):
    async with running(scene.start().run(scene, Fake(cluster_cidr="all"))):
        assert (scene.steps, scene.conflict, scene.health) == (["masquerade all", *CONFIGURED[1:]], "", None)
        assert scene.is_refreshed and not scene.allows_teardown
        assert await scene.step(link=None, has_pods=True) == ["write 1400"] and scene.allows_teardown
        assert await scene.step(unusable="no plugin") == ["write 1400", "update"]
        assert (await scene.step(ranges=("10.244.2.0/24",)))[0] == "masquerade all"
        await scene.step(
            files=["own", "flannel"], prefixes={"knarr0": 24, "tunnel": 32}, has_pods=False, has_bridge=True
        )
        assert scene.conflict == "the CNI configuration flannel is ignored, because it is not the first"
        assert scene.health is None and scene.allows_teardown
        await scene.step(prefixes={"cni0": 24})
        assert "run `ip link delete cni0`" in scene.health
        assert await scene.step(replacement="flannel", bridge_has_pods=True) == ["bridge"]
        assert (
            scene.conflict
            == "new pods use the CNI configuration flannel; some pods still use the bridge knarr0: recreate them"
        )
        assert "recreate the node's older pods" in scene.health
        (scene.config.cni_dir / "ipam" / "knarr0").mkdir(parents=True)
        assert await scene.step(bridge_has_pods=False) == ["bridge", "rules", "results"]
        assert (await scene.step(), scene.health) == ([], None)


@on_jumping_clock
async def test_the_routes_stay_until_an_add_on_is_there_and_the_last_old_pod_is_gone(scene):
    async with running(scene.start(**OFF).run(scene, None)):
        assert scene.steps == ["withdraw"]
        old_pods = {"has_bridge": True, "bridge_has_pods": True, "prefixes": {"cni0": 24}}
        assert await scene.step(files=["flannel"], **old_pods) == ["withdraw", "bridge"]
        assert "recreate the node's older pods" in scene.health and "still use the bridge" in scene.conflict
        assert await scene.step(bridge_has_pods=False) == ["withdraw", "bridge", "remove routes"]
        assert (await scene.step(), scene.conflict) == (["withdraw"], "")
