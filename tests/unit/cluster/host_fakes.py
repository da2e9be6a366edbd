"""Fakes of everything beyond a host's data directory: the clock, the masters' API, the network and the store."""

import base64
import copy
import functools
import importlib
import json
import os
import pkgutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from knarr import _core
from knarr.apiserver.routes.join import KEYS, sign_certificates
from knarr.client.errors import ConnectionFailed, error_from_status
from knarr.client.wire import finish
from knarr.cluster import address, lifecycle, rotation, waiting
from knarr.cluster.api import admin_client, group_record, peers
from knarr.cluster.api.group_record import Group, GroupRecord
from knarr.cluster.config import Config
from knarr.cluster.hosts import join, join_request, rejoin
from knarr.cluster.pki import host_certificates
from knarr.cluster.pki.credentials import NODE_FILES
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import config_file
from knarr.errors import StatusError
from knarr.kits import polling
from knarr.kits.crypto.certificates import make_key, pem_of_key, requested_key
from knarr.kits.deadline import Deadline
from knarr.status import master_status

from tests.support.memory_api import merged

OWN_IP, NODE_IP = "192.0.2.1", "192.0.2.9"
A, B, C = (f"192.0.2.{number}:6443" for number in (1, 2, 3))  # The masters a, b and c.
FIRST, SECOND = Group("01"), Group("02", 1, 1_000)
ETCD = {"store": "etcd://127.0.0.1:1", "store_cluster": "e7cd"}
SEGMENT = "log-00000001.seg"
REASONS = {401: "Unauthorized", 403: "Forbidden", 404: "NotFound", 409: "Conflict"}

# A module that is first imported during a test would keep that test's fakes for good.
for _name in ("checks", "cluster", "images", "ingress", "manifests", "notifications", "status", "tenants", "volumes"):
    _package = importlib.import_module(f"knarr.{_name}")
    for _module in pkgutil.walk_packages(_package.__path__, f"knarr.{_name}."):
        importlib.import_module(_module.name)


def api_error(code, message="no", reason=""):
    return error_from_status({"message": message, "reason": reason or REASONS.get(code, ""), "code": code}, code)


@contextmanager
def refused(message, hint=""):
    """`message` is a pattern, and `hint` a part of the hint."""
    with pytest.raises(Refusal, match=message) as caught:
        yield caught
    assert hint in caught.value.hint


def failing(error):
    def fail(*_arguments, **_options):
        raise error

    return fail


class Overlay:
    """A module with some of its names replaced."""

    def __init__(self, module, **replaced):
        self.__dict__.update(replaced, _module=module)

    def __getattr__(self, name):
        return getattr(self._module, name)


class Output(list):
    """Stands in for `say`."""

    def __call__(self, text):
        self.append(text)

    @property
    def text(self):
        return "\n".join(self)


class Clock:
    """Stands in for the module `time`. Only `sleep` moves it."""

    def __init__(self):
        self.elapsed = 0.0
        self.sleeps = 0
        self.wall_offset = time.time()

    def monotonic(self):
        return 1000.0 + self.elapsed

    def time(self):
        return self.wall_offset + self.elapsed

    def sleep(self, seconds):
        self.elapsed += seconds
        self.sleeps += 1
        assert self.sleeps < 20_000, "it waits for ever"


class Request(NamedTuple):
    line: str  # METHOD PATH
    body: Any
    server: str


class Api:
    """The masters. A route's response is a value, an error, a function of the request, or an iterator of those."""

    def __init__(self, steps):
        self.routes = {}
        self.requests = []
        self.down = set()
        self._steps = steps

    def bodies(self, line):
        return [each.body for each in self.requests if each.line == line]

    def respond(self, request):
        if request.server in self.down:
            raise ConnectionFailed(f"https://{request.server}: connection refused")
        self.requests.append(request)
        if not request.line.startswith("GET"):
            self._steps.append(request.line)
        response = self.routes.get(request.line, self.routes.get(request.line.partition("?")[0], api_error(404)))
        if isinstance(response, Iterator):
            response = next(response)
        if callable(response):
            response = response(request)
        if isinstance(response, BaseException):
            raise response
        return copy.deepcopy(response)

    def send(self, connection, use, _seconds):
        server = connection.servers[0].removeprefix("https://")

        async def call(method, path, _parameters=None, body=None, _content_type=""):
            return self.respond(Request(f"{method} {path}", body, server))

        async def request(method, path, body=None):
            response = await call(method, path, None, body and json.loads(body))
            return response if isinstance(response, bytes) else json.dumps(response).encode()

        return finish(use(SimpleNamespace(call=call, request=request)))


def page(*items, **metadata):
    return {"items": list(items), "metadata": metadata}


def encoded(values):
    return {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}


def as_stored(item):
    """Folds a Secret's `stringData` into its `data`, as the server does."""
    item = copy.deepcopy(item)
    if "stringData" in item:
        item["data"] = (item.get("data") or {}) | encoded(item.pop("stringData"))
    return item


class Objects:
    """Stands in for the server's own client. It keeps objects by resource and name."""

    def __init__(self, **resources):
        self.stored = {(name, each["metadata"]["name"]): each for name, items in resources.items() for each in items}
        self.writes = []
        self.error = None

    def request(self, verb, _group, _version, resource, _namespace="", name="", body=None, **_options):
        if self.error:
            raise self.error
        key = (resource, name)
        if verb == "list":
            return page(*(copy.deepcopy(each) for (kind, _), each in self.stored.items() if kind == resource))
        if key not in self.stored:
            raise StatusError.not_found("", resource, name)
        if verb == "get":
            return copy.deepcopy(self.stored[key])
        self.writes.append(f"{verb} {name}")
        if verb == "patch":
            self.stored[key] = merged(self.stored[key], body)
        metadata = self.stored[key]["metadata"]
        if (verb == "delete" or "deletionTimestamp" in metadata) and not metadata.get("finalizers"):
            del self.stored[key]
        return {}

    def list(self, group, version, resource):
        return self.request("list", group, version, resource)["items"]

    def get(self, item):
        return copy.deepcopy(self.stored.get(self._key(item)))

    def create(self, item):
        assert self._key(item) not in self.stored
        self.stored[self._key(item)] = as_stored(item)
        self.writes.append(f"create {item['metadata']['name']}")

    def update(self, item):
        assert self._key(item) in self.stored
        self.stored[self._key(item)] = as_stored(item)
        self.writes.append(f"update {item['metadata']['name']}")

    @staticmethod
    def _key(item):
        return f"{item['kind'].lower()}s", item["metadata"]["name"]


class World:
    """What a host finds around it, and what it has done there."""

    def __init__(self):
        self.clock = Clock()
        self.steps = []  # The writes to the API, and the starts and stops of this host, in order.
        self.api = Api(self.steps)
        self.peers = {}
        self.unverified = set()  # The masters that accept connections, but fail the probe.
        self.addresses = [OWN_IP, NODE_IP]  # The first one has the default route.
        self.vpn_addresses = []
        self.unreachable = set()  # The masters whose hosts do not answer a connection.
        self.store_error = None  # What opening the store raises.
        self.started = None  # The settings of the last start.

    def add_peer(self, at, group=FIRST, ready=True, member=2):
        self.peers[at] = peers.Peer(at, ready, group, member)

    def probe(self, _config, addresses, _authority=None):
        return [self.peers[each] for each in addresses if each in self.peers]

    def refuse_unverified(self, _config, asked, _responding):
        if self.unverified & set(asked):
            raise Refusal("a master is not verified")
        return sorted(self.unreachable & set(asked))

    def open_store(self, *_arguments, **_options):
        if self.store_error:
            raise self.store_error
        return SimpleNamespace(close=lambda: None)


def unusable(message):
    """The error of a store whose data is damaged."""
    error = OSError(message)
    error.unusable = True
    return error


@pytest.fixture(autouse=True)
def world(monkeypatch):
    made = World()
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    monkeypatch.setattr(config_file, "default_path", lambda: None)
    monkeypatch.setattr(Deadline.__init__, "__defaults__", (tuple, made.clock.monotonic))
    for module in (polling, rotation):
        monkeypatch.setattr(module, "time", made.clock)
    for limit in ("POLL_SECONDS_MIN", "POLL_SECONDS_MAX"):  # Long waits take few rounds.
        monkeypatch.setattr(waiting, limit, 9.0)
    for module in (admin_client, join_request, rejoin):
        monkeypatch.setattr(module, "send", made.api.send)
    monkeypatch.setattr(peers, "probe", made.probe)
    monkeypatch.setattr(master_status, "refuse_unverified", made.refuse_unverified)
    monkeypatch.setattr(_core, "Store", SimpleNamespace(open=made.open_store))
    monkeypatch.setattr(address, "is_local", lambda ip: ip in (*made.addresses, "127.0.0.1"))
    monkeypatch.setattr(address, "link_addresses", lambda: made.addresses)
    for module in (address, join):
        monkeypatch.setattr(module, "source_address", lambda _host: made.addresses[0])
        monkeypatch.setattr(module, "routed_address", lambda *_: next(iter(made.addresses), None))
        monkeypatch.setattr(module, "is_on_vpn", lambda ip: ip in made.vpn_addresses)
    return made


@pytest.fixture(autouse=True)
def without_processes(world, monkeypatch):
    """Starts and stops of the host are only recorded."""

    def up(config, _say):
        world.steps.append("up")
        world.started = config

    monkeypatch.setattr(lifecycle, "up_detached", up)
    monkeypatch.setattr(lifecycle, "down", lambda *_: world.steps.append("down"))
    monkeypatch.setattr(lifecycle, "stop_servers", lambda *_: world.steps.append("stop"))
    monkeypatch.setattr(lifecycle, "run_preflight", lambda *_: world.steps.append("preflight"))
    monkeypatch.setattr(lifecycle, "refuse_abandoning_pods", lambda *_: None)


@pytest.fixture
def said():
    return Output()


def master_files(cluster="ours"):
    """The `pki` of master a. Each value of `cluster` has its own keys."""
    return _new_pki(cluster)


@functools.cache
def _new_pki(cluster):
    with tempfile.TemporaryDirectory(prefix=cluster) as directory:
        config = Config(directory, "a", OWN_IP)
        host_certificates.ensure(config)
        return {path.name: path.read_bytes() for path in config.paths.pki.iterdir()}


def sign_for_node(keys, name="n", ip=NODE_IP, pki=None):
    with tempfile.TemporaryDirectory() as directory:
        write_files(Path(directory), {file: master_files()[file] for file in KEYS})
        return sign_certificates(SimpleNamespace(pki_dir=pki or directory), name, ip, keys, 7)


def sign_requests(body, pki=None):
    keys = {file: requested_key(text) for file, text in body["requests"].items()}
    return sign_for_node(keys, body.get("name", "n"), body["address"], pki)


@functools.cache
def node_files():
    keys = {name: make_key() for name in NODE_FILES}
    certificates = sign_for_node({name: key.public_key() for name, key in keys.items()})
    files = {f"{name}.crt": text.encode() for name, text in certificates.items()}
    return files | {f"{name}.key": pem_of_key(key) for name, key in keys.items()} | {"ca.crt": master_files()["ca.crt"]}


def write_files(directory, files):
    directory.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (directory / name).write_bytes(content)


def new_master(directory, **settings):
    """Master a, before its first start."""
    config = Config(str(directory), "a", OWN_IP, **{"runtime": "hollow"} | settings)
    write_files(config.paths.pki, master_files())
    config.save()
    return config


def member_of(directory, *others, group=FIRST, applied=50, **settings):
    """Master a with a store, in a group with the masters at these addresses."""
    config = new_master(directory, **settings)
    write_files(config.paths.store, {"external" if config.store else SEGMENT: b""})
    masters = dict(zip("abcde", (A, *others), strict=False))
    group_record.write(config, GroupRecord(group, member=1, applied=applied, address=A, masters=masters))
    config.paths.masters.write_text(json.dumps([A, *others]))
    return config


def new_node(directory, **settings):
    """Node n, which has joined through master b."""
    config = Config(str(directory), "n", NODE_IP, **{"runtime": "hollow", "role": "node", "join": B} | settings)
    write_files(config.paths.pki, node_files())
    config.save()
    return config


def members(*names, level=99, applied=0):
    """The response to GET /knarr/v1/members."""
    addresses = {"a": "192.0.2.1:6444", "b": "192.0.2.2:6444", "c": "192.0.2.3:6444"}
    listed = [{"name": name, "address": addresses[name], "voter": True} for name in names]
    return {"members": listed, "standing": {"level": level, "applied": applied}}
