"""Goal: `knarr ingress enable` installs Traefik without harming its neighbours, and `disable` removes only its objects.
Method: both commands run against an API in memory."""

import hashlib
import io
import json
import re
import zipfile
from dataclasses import replace
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from knarr.cli.verbs import ingress as verb
from knarr.client.resources import (
    CONFIG_MAPS,
    CUSTOM_RESOURCE_DEFINITIONS,
    DAEMON_SETS,
    INGRESS_CLASSES,
    INGRESSES,
    NAMESPACES,
    NODES,
    PODS,
    SECRETS,
    SERVICES,
)
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.ingress import acme_client, gateway_crds, health, install, issuer, objects, options, trial
from knarr.ingress.settings import COPIES, GATEWAY_CLASSES, GATEWAYS, NAME, NAMESPACE, IngressSettings
from knarr.manifests.reader import Manifest
from knarr.network.balancer_status import RECORD_CONDITION

from tests.support.jumping_clock import run_on_jumping_clock
from tests.support.memory_api import api_error, condition
from tests.unit.ingress import samples
from tests.unit.ingress.samples import ADDRESS, GATEWAY_RESOURCES, crd, ingress, put

PLAIN = "--no-gateway-api"
DEFAULT = {"annotations": {health.DEFAULT_CLASS: "true"}}
BASE_OBJECTS = json.dumps(objects.base_objects())


class Master:
    def __init__(self, api):
        self.api = api
        self.config = Config("/nonexistent", "m1", "192.0.2.1")
        self.registered = []

    def run(self, *arguments):
        result = CliRunner().invoke(verb.command, arguments, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.output

    def enable(self, *flags):
        return self.run("enable", "--timeout=0", *flags)

    def refusal(self, *flags):
        """The error of a command that must change nothing."""
        self.api.requests.clear()
        with pytest.raises(Refusal) as raised:
            self.enable(*flags)
        assert not [each for each in self.api.writes if "/pods" not in each]
        return raised.value.text()

    @property
    def pod(self):
        return self.api.find(DAEMON_SETS, NAME, NAMESPACE)["spec"]["template"]["spec"]

    @property
    def arguments(self):
        return self.pod["containers"][0]["args"]

    @property
    def settings(self):
        return IngressSettings.parse(self.api.find(CONFIG_MAPS, "settings", NAMESPACE))


@pytest.fixture
def master(api, monkeypatch):
    master = Master(api)
    monkeypatch.setattr(verb, "load", lambda _: master.config)
    monkeypatch.setattr(install, "HttpClient", lambda *_, **__: api)
    monkeypatch.setattr(install.admin_client, "admin_connection", lambda _: None)
    monkeypatch.setattr(install, "asyncio", SimpleNamespace(run=run_on_jumping_clock))
    monkeypatch.setattr(objects, "base_objects", lambda: json.loads(BASE_OBJECTS))
    monkeypatch.setattr(gateway_crds, "download", lambda: [Manifest(crd(kind)) for kind in GATEWAY_RESOURCES])
    monkeypatch.setattr(acme_client, "register", lambda *account: master.registered.append(account))
    return master


def test_a_first_installation_and_its_removal(master, api):
    assert master.enable().splitlines()[0] == "installed 9 CRDs of the Gateway API"
    assert master.settings == IngressSettings(enabled=True, is_previous_minor=False) and not master.registered
    assert api.find(GATEWAY_CLASSES, NAME) and api.find(SECRETS, COPIES, "kube-system")
    assert health.is_default_class(api.find(INGRESS_CLASSES, NAME))
    assert not {objects.OWN_GATEWAY_CLASS, objects.OWN_GATEWAY_CLASS_BY_LABEL} & set(master.arguments)
    assert master.enable() == "ingress is enabled; `knarr status` shows when it serves\n"
    api.page_size = 1
    for name, class_name in {"classless": None, "foreign": "nginx", "own": NAME}.items():
        ingress(api, name, class_name=class_name, status=ADDRESS)
    ingress(api, "new")
    api.put(PODS, trial.POD, NAMESPACE)
    api.put(SERVICES, NAME, NAMESPACE, metadata={"labels": None})
    assert "ingress is disabled" in master.run("disable")
    assert [each["metadata"]["name"] for each in api.all(INGRESSES) if health.addresses_of(each)] == ["foreign"]
    assert "status" not in api.find(INGRESSES, "new", "shop")
    left = {key[::2] for key in api.objects if not key[0].startswith(("ingresses.", "customresource"))}
    assert left == {("namespaces", NAMESPACE), ("configmaps", "settings"), ("services", NAME)}
    assert not master.settings.enabled and master.run("disable") == "ingress is not enabled\n"


def test_disable_removes_a_leftover_but_no_class_of_others(master, api):
    master.enable(PLAIN)
    api.remove(CONFIG_MAPS, "settings", NAMESPACE)
    api.remove(SECRETS, COPIES, "kube-system")
    api.put(INGRESS_CLASSES, NAME, metadata={"labels": None})
    ingress(api, "web", status=ADDRESS)
    assert "ingress is disabled" in master.run("disable") and not api.find(DAEMON_SETS, NAME, NAMESPACE)
    assert api.find(INGRESS_CLASSES, NAME) and health.addresses_of(api.find(INGRESSES, "web", "shop"))


def test_options_last_until_they_are_reset(master, api):
    master.config = replace(master.config, load_balancer_pool=("192.0.2.200",))
    master.enable("--node-selector=a=b, c=d", "--address=192.0.2.200", "--trusted-proxies=192.0.2.7,10.0.0.0/8")
    master.enable(PLAIN, "--image=example.com/traefik:v3.7.1")
    assert master.pod["nodeSelector"] == {"a": "b", "c": "d"} and master.settings.is_previous_minor
    assert api.find(SERVICES, NAME, NAMESPACE)["spec"]["loadBalancerIP"] == "192.0.2.200"
    assert "--entrypoints.web.forwardedheaders.trustedips=192.0.2.7/32,10.0.0.0/8" in master.arguments
    assert not api.find(GATEWAY_CLASSES, NAME) and "providers.kubernetesgateway" not in str(master.arguments)
    master.enable("--node-selector=none", "--address=none", "--traefik-arg=none", "--acme-ca=none")
    assert not master.settings.node_selector and not master.settings.address


@pytest.mark.parametrize(
    ("flags", "said"),
    [
        ("--acme-server=https://ca", "no effect without --acme-email"),
        ("--acme-server=http://ca", "--acme-server 'http://ca' is not valid"),
        ("--acme-ca=/nonexistent", "/nonexistent: No such file"),
        ("--acme-ca=/dev/null", "has no certificate"),
        ("--address=192.0.2.200", "is not in the pool"),
        ("--address=web", "is not an IP address"),
        ("--proxy-protocol=fe80::1%eth0", "is not an IP address or network"),
        ("--proxy-protocol=10.0.0.1/8", "is not an IP address or network"),
        ("--traefik-arg=accesslog", "is not valid"),
        ("--traefik-arg=none --traefik-arg=a=b", "contradicts"),
        ("--traefik-arg=--entryPoints.web.address=:81", "cannot set entryPoints.web.address"),
        ("--gateway-crds=/nonexistent", "/nonexistent: No such file"),
    ],
)
def test_a_wrong_flag_changes_nothing(master, flags, said):
    assert said in master.refusal(*flags.split())


def test_only_the_certificates_of_a_ca_file_are_kept(master, tmp_path):
    certificate, key = samples.key_pair(["ca.example.com"]).values()
    (tmp_path / "ca.pem").write_text(key + certificate)
    assert options.parse_options({"acme_ca": str(tmp_path / "ca.pem")}) == {"acme_ca": certificate}
    assert "no effect" in master.refusal(f"--acme-ca={tmp_path}/ca.pem")


def test_errors_of_the_server_are_reported(master, api):
    api.failures["PATCH .*daemonsets"] = api_error(403, "no room")
    with pytest.raises(Refusal, match="DaemonSet traefik: no room"):
        master.enable(PLAIN)
    assert master.settings.enabled
    api.failures["GET"] = api_error(500, "broken")
    assert "cannot enable ingress: broken" in master.refusal()
    master.config = replace(master.config, role="node")
    assert "not a master" in master.refusal()


def test_the_acme_account_is_registered_only_when_it_changes(master, api, monkeypatch):
    for flag in ("--acme-email=a@example.com", "--node-selector=a=b", "--acme-server=https://ca"):
        master.enable(PLAIN, flag)
    key = issuer.account_key_of(api.find(SECRETS, "acme-account", NAMESPACE))
    assert [(settings.acme_server, used) for settings, used in master.registered] == [("", key), ("https://ca", key)]
    assert acme_client.thumbprint_of(key) in api.find(CONFIG_MAPS, NAME, NAMESPACE)["data"]["acme.yaml"]
    api.remove(SECRETS, "acme-account", NAMESPACE)
    api.remove(SECRETS, COPIES, "kube-system")
    master.enable()
    assert len(master.registered) == 3
    monkeypatch.setattr(issuer, "find_spec", lambda _: None)
    assert "needs the Python package acme" in master.refusal()


def test_ports_that_others_use(master, api):
    api.put(NODES, "m1", status={"addresses": [{"address": "192.0.2.1"}]})
    spec = {"ports": [{"protocol": "TCP", "port": 443}]}
    api.put(SERVICES, "web", "shop", spec=spec, status=ADDRESS)
    assert "port 443 is taken by Service shop/web" in master.refusal(PLAIN)
    recorded = condition(RECORD_CONDITION, message="Its ports on the nodes: TCP/80")
    api.put(SERVICES, "web", "shop", status={"loadBalancer": None, "conditions": [recorded]})
    assert "port 80 is taken by Service shop/web" in master.refusal(PLAIN)
    api.remove(SERVICES, "web", "shop")
    api.put(NODES, "n2", metadata={"annotations": {"knarr.dev/listening": "TCP/22,TCP/80"}})
    assert "port 80 is taken on node n2" in master.refusal(PLAIN)

    def uses_node_addresses(*flags):
        said = master.enable(PLAIN, *flags)
        uses = objects.NODE_ADDRESSES in api.find(SERVICES, NAME, NAMESPACE)["metadata"].get("annotations", {})
        assert ("serves only on its virtual address" in said) != uses
        return uses

    with_pool = master.config = replace(master.config, load_balancer_pool=("192.0.2.200",))
    assert not uses_node_addresses()
    api.put(SERVICES, NAME, NAMESPACE, status=ADDRESS)
    assert not uses_node_addresses()
    master.config = replace(with_pool, disable=("load-balancer",))
    assert uses_node_addresses("--address=203.0.113.1")
    master.config = with_pool
    assert uses_node_addresses()  # It has the ports already.
    api.put(SERVICES, NAME, NAMESPACE, status={"loadBalancer": None, "conditions": [recorded]})
    assert not uses_node_addresses()
    api.remove(NODES, "n2")
    assert uses_node_addresses()


@pytest.mark.parametrize(
    ("is_installed", "other_class", "is_default"),
    [
        (False, {"spec": {"controller": "nginx"}}, False),
        (True, {"spec": {"controller": "nginx"}}, True),
        (True, {"spec": {"controller": "nginx"}, "metadata": DEFAULT}, False),
        (True, {"spec": {"controller": "traefik.io/ingress-controller"}}, False),
        (False, None, False),
        (True, None, True),
    ],
)
def test_ingresses_without_a_class_stay_with_another_controller(master, api, is_installed, other_class, is_default):
    ingress(api, "a-new", class_name=None)
    ingress(api, "a-foreign", class_name="nginx", status=ADDRESS)
    if is_installed:
        master.enable(PLAIN)
    if other_class:
        api.put(INGRESS_CLASSES, "other", **other_class)
    ingress(api, "classless", class_name=None, status=None if other_class else ADDRESS)
    said = master.enable(PLAIN)
    assert ("serves only Ingresses with" in said) != is_default and "may be another Traefik's" not in said
    assert ("--providers.kubernetesingress.ingressclass=traefik" in master.arguments) != is_default
    assert ("serves only" in master.enable(PLAIN)) != is_default
    master.run("disable")
    assert bool(health.addresses_of(api.find(INGRESSES, "classless", "shop"))) == (not is_default and not other_class)


def test_the_classes_of_another_traefik(master, api):
    master.enable()
    api.put(GATEWAY_CLASSES, "second", spec={"controllerName": "traefik.io/gateway-controller"})
    api.put(GATEWAY_CLASSES, "envoy", spec={"controllerName": "envoy"})
    assert "another Traefik's" not in master.enable()
    api.remove(GATEWAY_CLASSES, NAME)
    assert "the GatewayClass second may be another Traefik's" in master.enable()
    assert objects.OWN_GATEWAY_CLASS in master.arguments
    master.enable("--image=example.com/traefik:latest")
    assert objects.OWN_GATEWAY_CLASS_BY_LABEL in master.arguments
    api.put(GATEWAY_CLASSES, NAME, metadata={"labels": None})
    assert "the GatewayClass traefik belongs to another installation" in master.refusal()


def test_an_upgrade_must_not_hide_an_ingress_behind_a_listener(master, api):
    samples.install(api, gateway_api=True, is_previous_minor=True)
    hosts = ["*.example.com", *(f"host-{number}.example.com" for number in range(5))]
    listeners = [{"name": host, "hostname": host, "protocol": "HTTP", "port": 80} for host in hosts]
    status = {"listeners": [{"name": hosts[0], "attachedRoutes": 1}]}
    api.put(GATEWAYS, "main", "a", spec={"gatewayClassName": NAME, "listeners": listeners}, status=status)
    ingress(api, "foreign", class_name="nginx")
    ingress(api, "web")
    ingress(api, "first", metadata={"annotations": {"traefik.ingress.kubernetes.io/router.priority": "10000"}})
    assert "would take the requests of the Ingress shop/web\n" in master.refusal()
    for stored, flags in [({}, [PLAIN]), ({"enabled": False}, []), ({"is_previous_minor": False}, [])]:
        put(api, replace(IngressSettings(enabled=True), **stored).to_config_map())
        assert "ingress is enabled" in master.enable(*flags)


@pytest.mark.parametrize(
    ("status", "said"),
    [
        ({"containerStatuses": [{"ready": True}]}, ""),
        ({"containerStatuses": [{"state": {"terminated": {"message": "a\nno such flag\n"}}}]}, "ments: no such flag"),
        ({"phase": "Failed", "message": "evicted"}, "does not start with these arguments: evicted"),
        ({"containerStatuses": [{"state": {"running": {}}}]}, "in 3 s: it runs, but does not serve"),
        ({"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull"}}}]}, "in 3 s: ErrImagePull"),
        ({}, "in 3 s: no node has started its pod"),
    ],
)
def test_new_arguments_are_tried_before_they_replace_a_traefik(master, api, monkeypatch, status, said):
    def start_pod(_method, item, _query):
        if item.get("kind") == "Pod":
            tried.append(item["spec"]["containers"][0]["args"][-1])
            item["status"] = status

    tried = []
    api.before_write = start_pod
    monkeypatch.setattr(trial, "SECONDS_MAX", 3)
    master.enable(PLAIN, "--traefik-arg=a=1")
    master.enable()
    api.put(PODS, trial.POD, NAMESPACE)
    assert said in master.refusal("--traefik-arg=b=$x") if said else "trying" in master.enable("--traefik-arg=b=$x")
    assert tried == ["--b=$$x"] and not api.all(PODS)
    assert master.arguments[-1] == ("--a=1" if said else "--b=$$x")


@pytest.mark.parametrize(
    ("installed", "said"),
    [
        ({}, "^ingress is enabled"),
        ({"release": "unknown", "manager": "helm"}, "^ingress is enabled"),
        ({"release": "v1.4.0"}, "^installed 1 CRDs"),
        ({"release": "v1.4.0", "manager": "helm"}, "CRDs for Gateway are too old"),
        ({"release": "v1.4.0", "channel": "experimental"}, "CRDs for Gateway are too old"),
        ({"served": False}, "CRDs for Gateway are too old"),
    ],
)
def test_only_knarrs_own_crds_are_upgraded(master, api, installed, said):
    for kind in GATEWAY_RESOURCES:
        put(api, crd(kind, **installed if kind == "Gateway" else {}))
    assert re.search(said, master.refusal() if "too old" in said else master.enable())


def test_the_crds_of_a_users_files(master, api, tmp_path):
    kinds = list(GATEWAY_RESOURCES)
    foreign = crd("Gateway") | {"metadata": {"name": "a.example.com"}, "spec": {"group": "example.com"}}
    policy = crd("Gateway") | {"kind": "ValidatingAdmissionPolicy"}
    (tmp_path / "a.json").write_text("\n".join(map(json.dumps, [foreign, policy, *map(crd, kinds[1:])])))
    assert "has no CRD for GatewayClass v1" in master.refusal(f"--gateway-crds={tmp_path}/a.json")
    (tmp_path / "b.yaml").write_text("kind: 1")
    assert "b.yaml, line 1" in master.refusal(f"--gateway-crds={tmp_path}")
    (tmp_path / "b.yaml").write_text(json.dumps(crd(kinds[0])))
    master.enable(f"--gateway-crds={tmp_path}")
    assert len(api.all(CUSTOM_RESOURCE_DEFINITIONS)) == len(kinds) and api.find(NAMESPACES, NAMESPACE)


def test_the_download_of_the_crds_is_verified(monkeypatch):
    def urlopen(url, timeout):
        urls.append(url)
        return io.BytesIO(archive.getvalue())

    urls = []
    archive = io.BytesIO()
    text = json.dumps(crd("Gateway"))
    monkeypatch.setattr(gateway_crds.urllib.request, "urlopen", urlopen)
    monkeypatch.setenv("GOPROXY", "off")
    with pytest.raises(Refusal, match=f"cannot download the Gateway CRDs from {gateway_crds.DEFAULT_PROXY}/"):
        gateway_crds.download()
    with zipfile.ZipFile(archive, "w") as module:
        for channel in ("standard", "experimental"):
            root = f"{gateway_crds.MODULE}@{gateway_crds.VERSION}"
            module.writestr(f"{root}/config/crd/{channel}/{GATEWAYS.group}_gateways.yaml", text)
    with pytest.raises(Refusal, match="have the checksum"):
        gateway_crds.download()
    monkeypatch.setattr(gateway_crds, "SHA256", hashlib.sha256(text.encode()).hexdigest())
    monkeypatch.setenv("GOPROXY", "https://proxy.invalid/,direct")
    assert [each.name for each in gateway_crds.download()] == [GATEWAYS.group_resource]
    assert urls[-1].startswith(f"https://proxy.invalid/{gateway_crds.MODULE}/@v/")
    monkeypatch.setenv("GOPROXY", "https://me:secret@proxy.invalid")
    with pytest.raises(Refusal, match="has a login"):
        gateway_crds.download()
