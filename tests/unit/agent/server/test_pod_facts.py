"""Goal: `knarr why` learns on what a pod listens, and what has changed since it started. Method: pods as values, and
tables like those of /proc/net."""

import asyncio
import base64
import json
import socket
import struct
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from knarr.agent.host.pod_sockets import read_listeners
from knarr.agent.images.pull import ImagePuller
from knarr.agent.pods.env_digests import env_annotation
from knarr.agent.pods.referenced_objects import TokenCache
from knarr.agent.pools import Pools
from knarr.agent.runtime import Container, ContainerState, Image, Sandbox
from knarr.agent.server import pod_facts
from knarr.agent.server.pod_facts import PodFacts

from tests.unit.agent.samples import facts, make


def write_table(path, *sockets):
    lines = ["sl local remote state"]
    for address, port, state in sockets:
        packed = socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)
        words = "".join(f"{word:08X}" for (word,) in struct.iter_unpack("=I", packed))
        lines.append(f"0: {words}:{port:04X} 0:0 {state} more")
    path.write_text("\n".join(lines) + "\n")


class Node:
    def __init__(self, directory):
        write_table(directory / "tcp", ("0.0.0.0", 80, "0A"))
        write_table(directory / "udp")
        self.images, self.secrets = {}, {}
        self.removed = []
        self.container = Container("c0", "s", "c", 0, ContainerState.RUNNING, 0, image_ref="old")
        sandboxes = {name: Sandbox(name, "p", "ns", "u", 0, name == "s", 0) for name in ("stopped", "s")}
        self.pod = SimpleNamespace(pod=make(), sandboxes=sandboxes, containers={"c0": self.container})
        self.shared = SimpleNamespace(
            pools=Pools(),
            facts=facts,
            runtime=SimpleNamespace(image=AsyncMock(side_effect=self.images.get)),
            objects=SimpleNamespace(get=lambda _uid, _kind, _namespace, name: self.secrets.get(name)),
            cgroups=SimpleNamespace(network_directory=lambda group: directory if group.endswith("/s") else None),
        )

    async def read(self, namespace="ns"):
        return await PodFacts(self.shared, lambda: [self.pod], lambda: self.removed).read(namespace)

    async def fact(self, name):
        return (await self.read())["u"][name]


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


async def test_only_the_pods_of_the_namespace_are_reported(node):
    expected = {"u": {"listeners": [("TCP", "0.0.0.0", 80)], "redirects": False, "oldImages": [], "sources": {}}}
    expected["u"] |= {"missing": [], "lostImages": []}
    assert [await node.read(namespace) for namespace in ("ns", "", "other")] == [expected, expected, {}]


@pytest.mark.parametrize(
    "change",
    [
        lambda node, _: node.pod.containers.update(c0=replace(node.container, state=ContainerState.EXITED)),
        lambda node, _: node.pod.sandboxes.pop("s"),
        lambda node, _: node.pod.pod["spec"].update(runtimeClassName="gvisor"),
        lambda node, _: setattr(node.shared, "cgroups", None),
        lambda _, directory: (directory / "udp").unlink(),
    ],
)
async def test_listeners_that_cannot_be_seen_are_unknown_instead_of_none(node, tmp_path, change):
    change(node, tmp_path)
    assert await node.fact("listeners") is None


def with_copies(node, count):
    views = [SimpleNamespace(**vars(node.pod) | {"pod": make()}) for _ in range(count)]
    for number, view in enumerate(views):
        view.pod["metadata"]["uid"] = f"u{number}"
    return views


async def test_the_runtime_is_asked_once_for_an_image_of_many_pods(node):
    node.images["i"] = Image("old")
    found = await PodFacts(node.shared, lambda: with_copies(node, 30), list).read("")
    assert (len(found), node.shared.runtime.image.await_count) == (30, 1)


async def test_a_pod_that_is_not_examined_in_time_delays_no_other(node, monkeypatch):
    async def hang(_name):
        await asyncio.Event().wait()

    views = with_copies(node, 2)
    views[1].containers = {}
    node.shared.runtime.image = hang
    monkeypatch.setattr(pod_facts, "DEADLINE_SECONDS", 0)
    found = await PodFacts(node.shared, lambda: views, list).read("")
    assert [each.get("late") for each in found.values()] == [True, None]


def test_listening_sockets_of_both_families_are_read(tmp_path, monkeypatch):
    write_table(tmp_path / "tcp", ("127.0.0.1", 80, "0A"), ("10.0.0.1", 1, "01"), ("10.0.0.1", 2, "0A"))
    write_table(tmp_path / "tcp6", ("::ffff:10.0.0.2", 443, "0A"), ("fd00::1", 8080, "0A"))
    write_table(tmp_path / "udp", ("10.0.0.1", 3, "01"), ("0.0.0.0", 53, "07"))
    monkeypatch.setattr("knarr.agent.host.pod_sockets._SOCKETS_MAX", 2)
    assert read_listeners(tmp_path) == [
        ("TCP", "10.0.0.2", 443),
        ("TCP", "127.0.0.1", 80),
        ("TCP", "fd00::1", 8080),
        ("UDP", "0.0.0.0", 53),
    ]
    write_table(tmp_path / "udp6", *[("::", 53, "07")] * 3)
    with pytest.raises(ValueError, match="too many sockets"):
        read_listeners(tmp_path)


@pytest.mark.parametrize(
    ("context", "redirects"),
    [
        ({"privileged": True}, True),
        ({"capabilities": {"add": ["CHOWN", "cap_net_admin"]}}, True),
        ({"capabilities": {"add": ["ALL"]}}, True),
        ({"capabilities": {"add": ["CHOWN"], "drop": ["ALL"]}}, False),
    ],
)
async def test_any_container_may_redirect_ports(node, context, redirects):
    node.pod.pod["spec"]["initContainers"] = [{"name": "init", "securityContext": context}]
    assert await node.fact("redirects") is redirects


@pytest.mark.parametrize(
    ("reference", "images", "is_old"),
    [
        ("old", {"i": Image("old")}, False),
        ("old", {"i": Image("new", digests=("old",))}, False),
        ("old", {"i": Image("new"), "old": Image("new")}, False),
        ("old", {"i": Image("new"), "old": Image("old")}, True),
        ("old", {"i": Image("new")}, True),
        ("old", {}, False),
        ("", {"i": Image("new")}, False),
    ],
)
async def test_an_image_is_old_if_its_name_stands_for_another(node, reference, images, is_old):
    node.images.update(images)
    node.pod.containers["c0"] = replace(node.container, image_ref=reference)
    node.pod.containers["x"] = replace(node.container, name="not in the spec")
    assert await node.fact("oldImages") == (["i"] if is_old else [])


async def test_a_secret_has_changed_if_any_container_has_an_older_value(node):
    def start(name):
        spec = {"name": name, "image": "i", "envFrom": [{"secretRef": {"name": "s"}}]}
        node.pod.pod["spec"]["containers"].append(spec)
        annotations = env_annotation(spec, SimpleNamespace(secrets=node.secrets, config_maps={}))
        node.pod.containers[name] = replace(node.container, name=name, annotations=annotations)

    node.secrets["s"] = {"data": {"k": "1"}}
    start("first")
    assert await node.fact("sources") == {"Secret/s": False}
    node.secrets["s"] = {"data": {"k": "2"}}
    start("second")
    assert await node.fact("sources") == {"Secret/s": True}


@pytest.mark.parametrize(
    ("secrets", "optional", "missing", "sources"),
    [
        ({}, False, [("Secret", "s", "")], {}),
        ({"s": {"data": {"other": "1"}}}, False, [("Secret", "s", "k")], {}),
        ({}, True, [], {"Secret/s": True}),
    ],
)
async def test_what_is_required_and_gone_is_missing_instead_of_changed(node, secrets, optional, missing, sources):
    spec = node.pod.pod["spec"]["containers"][0]
    spec["env"] = [{"name": "V", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k", "optional": optional}}}]
    annotations = env_annotation(spec, SimpleNamespace(secrets={"s": {"data": {"k": "1"}}}, config_maps={}))
    node.pod.containers["c0"] = replace(node.container, annotations=annotations)
    node.secrets.update(secrets)
    assert (await node.fact("missing"), await node.fact("sources")) == (missing, sources)


LOGIN = json.dumps({"auths": {"docker.io": {"username": "u", "password": "p"}}})


@pytest.mark.parametrize(
    ("is_public", "other", "is_missing"),
    [(False, "{}", True), (True, "{}", False), (False, LOGIN, False)],
)
async def test_a_pull_secret_is_missing_only_if_an_image_needs_it(node, is_public, other, is_missing):
    node.images["i"] = Image("old")
    node.shared.images = ImagePuller(node.shared.runtime, records=SimpleNamespace(is_public=lambda _: is_public))
    node.pod.pod["spec"]["imagePullSecrets"] = [{"name": "gone"}, {"name": "other"}]
    node.secrets["other"] = {"data": {".dockerconfigjson": base64.b64encode(other.encode()).decode()}}
    assert await node.fact("missing") == [("Secret", "gone", "")] * is_missing


@pytest.mark.parametrize(
    ("images", "removed", "policy", "is_lost"),
    [
        ({}, ["old"], "IfNotPresent", True),
        ({}, [], "Never", True),
        ({}, [], "IfNotPresent", False),  # It was pulled, and can be pulled again.
        ({"i": Image("new")}, ["old"], "Never", False),
    ],
)
async def test_an_image_is_lost_if_its_name_is_gone_and_no_pull_brings_it_back(node, images, removed, policy, is_lost):
    node.images.update(images)
    node.removed = removed
    node.pod.pod["spec"]["containers"][0]["imagePullPolicy"] = policy
    assert await node.fact("lostImages") == ["i"] * is_lost


@pytest.mark.parametrize(("mounts", "expected"), [([{"name": "t", "mountPath": "/t"}], ["first"]), ([], None)])
async def test_the_account_of_a_token_is_reported_only_if_it_is_mounted(node, mounts, expected):
    claims = base64.urlsafe_b64encode(json.dumps({"kubernetes.io": {"serviceaccount": {"uid": "first"}}}).encode())
    status = {"token": f"e30.{claims.decode().rstrip('=')}.", "expirationTimestamp": "2030-01-01T00:00:00Z"}
    node.shared.tokens = TokenCache(SimpleNamespace(create=AsyncMock(return_value={"status": status})))
    spec = node.pod.pod["spec"]
    spec["volumes"] = [{"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}]
    spec["containers"][0]["volumeMounts"] = mounts
    await node.shared.tokens.get(node.pod.pod, "", 3600)
    assert (await node.read())["u"].get("tokenAccounts") == expected
