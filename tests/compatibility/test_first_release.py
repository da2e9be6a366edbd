"""Goal: calls that release 0.1 offered, and that have another form today, still do what they did. Method: each is
made as a program of that release would make it."""

import dataclasses
import json
import time
from pathlib import Path

import pytest
from knarr import Cluster, controllers
from knarr.agent import AgentConfig
from knarr.agent.node.status import NodeStatus
from knarr.agent.runtime import ContainerSpec
from knarr.agent.volumes import Context
from knarr.api import all_kinds
from knarr.apiserver import ApiServer, Options, bootstrap
from knarr.apiserver.http import Request, User
from knarr.apiserver.server import ISSUER
from knarr.controllers.runtime import RunConfig
from knarr.declare import Kind, Scale, Subresource, rules
from knarr.errors import StatusError

RBAC = "rbac.authorization.k8s.io"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("server")
    with Cluster(directory):  # for its certificates
        pass
    server = ApiServer.open(Options(str(directory / "new"), str(directory / "pki"), "", 0, "10.96.0.0/16", False))
    bootstrap.ensure(server.local, "10.96.0.1", "10.96.0.53", ["192.0.2.1"], 6443)
    yield server
    server.stop()


@pytest.fixture(scope="module")
def reader(server):
    """A user, in no group, who may read the ConfigMap `settings` in `default`."""
    granted = [{"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["settings"]}]
    common = {"apiVersion": f"{RBAC}/v1", "metadata": {"name": "reader", "namespace": "default"}}
    server.local.create(common | {"kind": "Role", "rules": granted})
    role = {"apiGroup": RBAC, "kind": "Role", "name": "reader"}
    server.local.create(common | {"kind": "RoleBinding", "roleRef": role, "subjects": [{"kind": "User", "name": "r"}]})
    return User("r")


def built_in(name):
    return next(kind for kind in all_kinds() if (kind.group, kind.kind) == ("", name))


def create(server, kind, name, spec):
    body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "default"}, "spec": spec}
    return server.local.create(body)


def test_bootstrap_takes_the_addresses_of_services_and_masters(server):
    def get(plural, namespace, name):
        return server.local.request("get", "", "v1", plural, namespace, name)

    assert get("services", "kube-system", "kube-dns")["spec"]["clusterIP"] == "10.96.0.53"
    assert get("endpoints", "default", "kubernetes")["subsets"][0]["addresses"] == [{"ip": "192.0.2.1"}]


def test_authorize_gives_the_decision_and_its_reason(server, reader):
    attributes = {"verb": "get", "resource": "configmaps", "namespace": "default", "name": "settings"}
    allowed, reason = server.authorize(reader, attributes)
    assert allowed and 'RoleBinding "reader/default"' in reason
    assert server.authorize(reader, attributes | {"name": "other"}) == (False, "")
    assert server.authorize(reader, {"verb": "get", "path": "/metrics"}) == (False, "")
    assert server.authorize(User("r", groups=("system:authenticated",)), {"verb": "get", "path": "/api"})[0]


def test_rules_for_separates_resources_from_paths(server, reader):
    rule = {"verbs": ["get"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["settings"]}
    assert server.rules_for(reader, "default") == ([rule], [], False)
    resources, paths, _ = server.rules_for(User("r", groups=("system:unauthenticated",)), "")
    assert resources == [] and "/livez" in paths[0]["nonResourceURLs"]


def test_a_signed_token_authenticates_its_service_account(server):
    metadata = {"name": "robot", "namespace": "default"}
    uid = server.local.create({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})["metadata"]["uid"]
    name, now = "system:serviceaccount:default:robot", int(time.time())
    claims = {"iss": ISSUER, "sub": name, "aud": ["vault"], "iat": now, "nbf": now, "exp": now + 3600}
    account = {"namespace": "default", "serviceaccount": {"name": "robot", "uid": uid}}
    token = server.sign_token(claims | {"kubernetes.io": account})
    user, audiences, error = server.authenticate(token, ["vault", "other"])
    assert (user.name, user.uid, audiences, error) == (name, uid, ["vault"], "")
    assert server.authenticate(token, ["other"]) == (None, [], "invalid bearer token")


@pytest.mark.parametrize("graceful", [True, False])
def test_a_graceful_kind_keeps_a_deleted_object_for_its_grace_period(server, graceful):
    server.add_kind(dataclasses.replace(built_in("Pod"), behavior="", graceful=graceful))
    name = f"graceful-{graceful}".lower()
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": "default"}}
    server.local.create(account)
    spec = {"nodeName": "n", "serviceAccountName": name, "containers": [{"name": "c", "image": "i"}]}
    create(server, "Pod", name, spec)
    server.local.request("delete", "", "v1", "pods", "default", name)
    left = {pod["metadata"]["name"]: pod["metadata"] for pod in server.local.list("", "v1", "pods")}
    assert left.get(name, {}).get("deletionGracePeriodSeconds") == (30 if graceful else None)


def test_a_kind_with_allocations_gets_cluster_ips_and_node_ports(server):
    allocations = (("clusterIPs", "spec.clusterIPs"), ("nodePorts", "spec.ports"))
    server.add_kind(dataclasses.replace(built_in("Service"), behavior="", allocations=allocations))
    spec = create(server, "Service", "web", {"type": "NodePort", "ports": [{"port": 80}]})["spec"]
    assert spec["clusterIP"].startswith("10.96.") and 30000 <= spec["ports"][0]["nodePort"] <= 32767


def test_native_rules_keep_their_names(server):
    checks = (rules.at("spec.finalizers[*]", rules.native("finalizerName")), rules.native("headlessNodePort"))
    server.add_kind(Kind("example.com", "v1", "Space", "spaces", "io.k8s.api.core.v1.Namespace", False, create=checks))
    spec = {"finalizers": ["kubernetes", "example.com/a", "bare", "a/?"]}
    space = {"apiVersion": "example.com/v1", "kind": "Space", "metadata": {"name": "a"}, "spec": spec}
    with pytest.raises(StatusError) as rejected:
        server.local.create(space)
    fields = {cause["field"] for cause in rejected.value.status()["details"]["causes"]}
    assert fields == {"spec.finalizers[2]", "spec.finalizers[3]", "clusterIPs[0]"}


def test_a_kind_with_two_behaviors_is_rejected():
    with pytest.raises(ValueError, match="Pod can have one behavior, not node and pod"):
        Kind("", "v1", "Pod", behavior="node", graceful=True).document()


def test_positional_arguments_work_in_the_order_of_either_release():
    options = ("store", "pki", "", 0, "10.96.0.0/16")
    assert Options(*options, False) == Options(*options, fsync=False)
    assert Options(*options, None, False) == Options(*options, fsync=False)

    subresource = ("scale", ("get",), None, ())
    assert Subresource(*subresource, True, Scale()) == Subresource(*subresource, cold=True, scale=Scale())
    assert Subresource(*subresource, ("spec",)).changes == ("spec",)

    assert ContainerSpec("c", 0, "id", "web:1", ("sh",)) == ContainerSpec("c", 0, "id", "main", "web:1", ("sh",))

    run = (None, (), None, None, False)
    assert RunConfig(*run, print, False, 9090) == RunConfig(*run, on_ready=print, own_accounts=False, metrics_port=9090)
    assert RunConfig(*run, True).beside_server

    assert not Context({}, Path("pod"), dict, print, False).mounts

    pod = built_in("Pod")
    kind = [getattr(pod, field.name) for field in dataclasses.fields(Kind)][:24]
    assert Kind(*kind, (), None, False, True, True) == Kind(*kind, graceful=True)


def test_a_configured_pod_range_replaces_that_of_the_node(tmp_path):
    config = AgentConfig(kubeconfig=tmp_path, node_name="n", node_ip="127.0.0.1", data_dir=tmp_path)
    for pod_cidr, expected in (("10.5.0.0/24", "10.5.0.0/24"), ("", "10.244.1.0/24")):
        status = NodeStatus(None, dataclasses.replace(config, pod_cidr=pod_cidr), str)
        status.node = {"spec": {"podCIDR": "10.244.1.0/24"}}
        assert status.pod_ranges() == (expected,)


def test_controllers_load_by_either_keyword():
    assert controllers.load(names=["job"]) == controllers.load(chosen=["job"]) != []


def test_a_route_can_accept_older_versions_of_its_body():
    body = json.dumps({"apiVersion": "policy/v1beta1", "kind": "Eviction"}).encode()
    request = Request(User("u"), "POST", "/", {}, {}, {}, body)
    assert request.object("policy/v1", "Eviction", "policy/v1beta1")["apiVersion"] == "policy/v1beta1"
    with pytest.raises(StatusError):
        request.object("policy/v1", "Eviction")
