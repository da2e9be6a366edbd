"""`knarr ingress` takes nothing from other controllers, checks what it downloads, keeps ACME certificates current, and
deletes nothing of the user's.

Method: one hollow master, so Traefik does not run, and pebble accepts challenges unchecked. The tests build on each
other. tests/manual/ingress has the real proxy.
"""

import base64
import json
import os
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import yaml
from click.testing import CliRunner
from cryptography import x509
from knarr import Client
from knarr.cli.verbs.ingress import command
from knarr.cluster.config import load
from knarr.cluster.refusal import Refusal
from knarr.ingress import certificates, gateway_crds, trial
from knarr.ingress.objects import OWN_GATEWAY_CLASS, OWN_GATEWAY_CLASS_BY_LABEL, base_objects
from knarr.ingress.settings import NAMESPACE, IngressSettings, parse_copies
from knarr.status import ingress_status

from tests.support import routes
from tests.support.clusters import KNARR, Cluster, cluster, eventually, run
from tests.support.ingress import Pebble, module_proxy, pebble

ADDRESS = "127.0.46.2"
CLASSES = "/apis/networking.k8s.io/v1/ingressclasses"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
INGRESSES = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"
SECRETS, SERVICES = "/api/v1/namespaces/default/secrets", "/api/v1/namespaces/default/services"
DAEMON_SET = "/apis/apps/v1/namespaces/knarr-ingress/daemonsets/traefik"
ACCOUNT = "/api/v1/namespaces/knarr-ingress/secrets/acme-account"
COPIES = "/api/v1/namespaces/kube-system/secrets/knarr-ingress"
HTTP_ROUTES = f"/apis/{gateway_crds.GROUP}/v1/namespaces/default/httproutes"


@pytest.fixture(scope="module")
def master(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with (
        patch.dict(os.environ, GOPROXY=module_proxy(), no_proxy=ADDRESS),
        cluster(tmp_path_factory.mktemp("ingress"), ADDRESS) as made,
    ):
        yield made


@pytest.fixture(scope="module")
def acme(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("pebble"), ADDRESS) as made:
        yield made


def ingress(master: Cluster, *arguments: str) -> str:
    done = CliRunner().invoke(command, [*arguments, f"--data-dir={master.data_dir}"], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done.output


def create(master: Cluster, path: str, name: str, **content: Any) -> None:
    code, body = master.http("POST", path, {"metadata": {"name": name}} | content)
    assert code == 201, body


def request_certificate(master: Cluster, name: str, host: str, chosen: str = "traefik") -> None:
    metadata = {"name": name, "annotations": {"kubernetes.io/tls-acme": "true"}}
    tls = [{"hosts": [host], "secretName": name}]
    create(master, INGRESSES, name, metadata=metadata, spec={"ingressClassName": chosen, "tls": tls, "rules": [{}]})


def certificate_in(master: Cluster, name: str) -> x509.Certificate:
    code, secret = master.http("GET", f"{SECRETS}/{name}")
    assert code == 200, warnings(master)
    return x509.load_pem_x509_certificate(base64.b64decode(secret["data"]["tls.crt"]))


def warnings(master: Cluster) -> list[str]:
    return sorted(ingress_status.status(load(str(master.data_dir)))["warnings"])


def container(master: Cluster) -> Any:
    return master.http("GET", DAEMON_SET)[1]["spec"]["template"]["spec"]["containers"][0]


def assert_refused(master: Cluster, words: str, *flags: str) -> None:
    with pytest.raises(Refusal, match=words):
        ingress(master, "enable", *flags)
    assert master.http("GET", "/api/v1/namespaces/knarr-ingress")[0] == 404 and not master.http("GET", CRDS)[1]["items"]


def test_wrong_options_change_nothing(master: Cluster, acme: Pebble, tmp_path: Path) -> None:
    assert_refused(master, "not valid", "--node-selector=edge")
    assert_refused(master, "not an IP address or network", "--trusted-proxies=192.0.2.0/24,cdn.example.com")
    assert_refused(master, "not an IP address or network", "--proxy-protocol=fe80::1%eth0")
    assert_refused(master, "not valid", "--traefik-arg=--log.level")
    assert_refused(master, "contradicts", "--traefik-arg=none", "--traefik-arg=accesslog=true")
    assert_refused(master, "cannot set entryPoints.web.address", "--traefik-arg=--entryPoints.web.address=:81")
    assert_refused(master, "not in the pool", "--address=192.0.2.1")
    assert_refused(master, "no effect without --acme-email", *acme.flags[1:])
    assert_refused(master, "CERTIFICATE_VERIFY_FAILED", *acme.flags[:2])
    assert_refused(master, "has no CRD for BackendTLSPolicy v1", f"--gateway-crds={tmp_path}")


def test_crds_with_another_checksum_are_refused(master: Cluster, tmp_path: Path) -> None:
    module, version = gateway_crds.MODULE, gateway_crds.VERSION
    with patch.dict(os.environ, GOPROXY=tmp_path.as_uri()):
        assert_refused(master, "cannot download the Gateway CRDs")
        (tmp_path / module / "@v").mkdir(parents=True)
        with zipfile.ZipFile(tmp_path / module / "@v" / f"{version}.zip", "w") as archive:
            archive.writestr(f"{module}@{version}/config/crd/standard/{gateway_crds.GROUP}_gateways.yaml", "{}")
        assert_refused(master, "have the checksum")


def test_another_controller_keeps_its_ports_and_classes(master: Cluster) -> None:
    create(master, SERVICES, "nginx", spec={"type": "LoadBalancer", "ports": [{"port": 443}]})
    eventually(lambda: master.http("GET", f"{SERVICES}/nginx")[1]["status"]["loadBalancer"])
    assert_refused(master, "port 443 is taken by Service default/nginx")
    master.ok("patch", "service/nginx", "-p", '{"spec": {"externalTrafficPolicy": "Local"}}')  # It has no pod.
    eventually(lambda: not master.http("GET", f"{SERVICES}/nginx")[1]["status"]["loadBalancer"])
    assert_refused(master, "port 443 is taken by Service default/nginx")
    master.http("DELETE", f"{SERVICES}/nginx")

    create(master, CLASSES, "traefik", spec={"controller": "traefik.io/ingress-controller"})
    assert_refused(master, "belongs to another installation")
    assert ingress(master, "disable") == "ingress is not enabled\n"
    assert master.http("DELETE", f"{CLASSES}/traefik")[0] == 200

    create(master, CLASSES, "nginx", spec={"controller": "k8s.io/ingress-nginx"})
    assert "serves only Ingresses with" in ingress(master, "enable", "--no-gateway-api", "--image=mirror/traefik:3")
    assert "annotations" not in master.http("GET", f"{CLASSES}/traefik")[1]["metadata"]
    assert "--providers.kubernetesingress.ingressclass=traefik" in container(master)["args"]
    master.http("DELETE", f"{CLASSES}/nginx")


def old_crd(kind: str, channel: str = "standard") -> dict[str, Any]:
    """A CRD with the versions and annotations of the Gateway API 1.5.1, but without its schema."""
    group, plural = gateway_crds.GROUP, f"{kind.lower()}s".replace("sss", "sses").replace("cys", "cies")
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": IngressSettings().gateway_kinds[kind], "served": True, "storage": True, "schema": schema}
    annotations = {
        "api-approved.kubernetes.io": "unapproved",
        f"{group}/bundle-version": "v1.5.1",
        f"{group}/channel": channel,
    }
    scope = "Cluster" if kind == "GatewayClass" else "Namespaced"
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}", "annotations": annotations},
        "spec": {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]},
    }


def test_an_installation_of_release_0_4_stays_healthy(master: Cluster, tmp_path: Path) -> None:
    (file := tmp_path / "crds.yaml").write_text(yaml.safe_dump_all(map(old_crd, IngressSettings().gateway_kinds)))
    with pytest.raises(Refusal, match="too old"):
        ingress(master, "enable", f"--gateway-crds={file}")
    assert "installed 7 " in ingress(master, "enable", f"--gateway-crds={file}", "--image=mirror/traefik:v3.7.1")
    stored = {"enabled": True, "image": "", "gateway_api": True}
    master.ok(
        "patch", "configmap/settings", "-n", NAMESPACE, "-p", json.dumps({"data": {"settings": json.dumps(stored)}})
    )
    assert problem(master) == ""


def test_old_crds_stay_if_they_are_experimental_or_somebody_elses(master: Cluster) -> None:
    def apply(manager: str, crd: dict[str, Any]) -> None:
        master.ok("apply", "--server-side", f"--field-manager={manager}", "-f", "-", stdin=json.dumps(crd))

    apply("knarr-ingress", old_crd("TLSRoute", channel="experimental"))
    apply("helm", old_crd("GRPCRoute"))
    before = master.http("GET", DAEMON_SET)[1]["spec"]
    with pytest.raises(Refusal, match="CRDs for GRPCRoute, TLSRoute are too old"):
        ingress(master, "enable")
    assert master.http("GET", DAEMON_SET)[1]["spec"] == before
    assert "v1.7" not in json.dumps(master.http("GET", CRDS)[1]["items"])
    apply("knarr-ingress", old_crd("TLSRoute"))
    master.ok("delete", f"crd/grpcroutes.{gateway_crds.GROUP}")


def test_no_upgrade_hides_an_ingress_behind_a_gateway(master: Cluster) -> None:
    names = ("*.example.com", "blog.example.com")
    listeners = [{"name": f"n{len(name)}", "port": 80, "protocol": "HTTP", "hostname": name} for name in names]
    gateway = {"apiVersion": f"{gateway_crds.GROUP}/v1", "kind": "Gateway", "metadata": {"name": "wide"}}
    gateway["spec"] = {"gatewayClassName": "traefik", "listeners": listeners}
    gateway["status"] = {"listeners": [{"name": each["name"], "attachedRoutes": 1} for each in listeners]}
    master.ok("create", "-f", "-", stdin=json.dumps(gateway))
    for name, host in {"hidden": "shop.example.com", "beside": "blog.example.com", "other": "shop.test"}.items():
        master.ok("create", "ingress", name, f"--rule={host}/*=web:80")
    with pytest.raises(Refusal, match=r"requests of the Ingress default/hidden$"):
        ingress(master, "enable")
    master.ok("delete", "--wait=false", "gateway/wide", "ingress/hidden", "ingress/beside", "ingress/other")


def test_knarrs_own_crds_are_upgraded_and_keep_their_objects(master: Cluster) -> None:
    create(
        master,
        HTTP_ROUTES,
        "blog",
        apiVersion=f"{gateway_crds.GROUP}/v1",
        kind="HTTPRoute",
        spec={"hostnames": ["blog.test"]},
    )
    assert "installed 10 CRDs" in ingress(master, "enable", "--image=mirror/traefik:3")
    crds = master.http("GET", CRDS)[1]["items"]
    releases = {each["metadata"]["annotations"][f"{gateway_crds.GROUP}/bundle-version"] for each in crds}
    assert releases == {gateway_crds.VERSION}
    assert master.http("GET", f"{HTTP_ROUTES}/blog")[1]["spec"]["hostnames"] == ["blog.test"]


def test_proxies_and_arguments_stay_until_they_are_reset(master: Cluster) -> None:
    before = container(master)["args"]
    ingress(
        master, "enable", "--timeout=0", "--trusted-proxies=192.0.2.7, 2001:db8::/32", "--proxy-protocol=10.0.0.0/8"
    )
    output = ingress(master, "enable", "--timeout=0", "--traefik-arg=accesslog=true", "--traefik-arg=--log.level=$(A)")
    assert "trying the arguments" in output and "trying" not in ingress(master, "enable", "--timeout=0")
    assert master.http("GET", f"/api/v1/namespaces/{NAMESPACE}/pods/{trial.POD}")[0] == 404
    assert container(master)["args"][len(before) :] == [
        "--entrypoints.web.forwardedheaders.trustedips=192.0.2.7/32,2001:db8::/32",
        "--entrypoints.web.proxyprotocol.trustedips=10.0.0.0/8",
        "--entrypoints.websecure.forwardedheaders.trustedips=192.0.2.7/32,2001:db8::/32",
        "--entrypoints.websecure.proxyprotocol.trustedips=10.0.0.0/8",
        "--accesslog=true",
        "--log.level=$$(A)",
    ]
    ingress(master, "enable", "--timeout=0", "--trusted-proxies=none", "--proxy-protocol=none", "--traefik-arg=none")
    assert container(master)["args"] == before


def test_a_trial_that_ends_is_refused_with_the_last_line_of_its_log() -> None:
    state = {"terminated": {"exitCode": 1, "message": "starting\nfield not found, node: acceslog\n"}}
    with pytest.raises(Refusal, match=r"these arguments: field not found, node: acceslog$"):
        trial.pending({"status": {"containerStatuses": [{"ready": False, "state": state}]}})
    assert trial.pending({"status": {"phase": "Pending"}}) == "no node has started its pod"


def test_options_stay_and_only_a_file_replaces_current_crds(master: Cluster, acme: Pebble, tmp_path: Path) -> None:
    assert f"ports 80 and 443 at {ADDRESS}" in ingress(master, "enable", *acme.flags)
    assert container(master)["image"] == "mirror/traefik:3"
    assert "installed" not in ingress(master, "enable")
    (file := tmp_path / "crd.yaml").write_text(master.ok("get", f"crd/gatewayclasses.{gateway_crds.GROUP}", "-oyaml"))
    assert "installed 1 " in ingress(master, "enable", f"--gateway-crds={file}")


def test_a_failing_certificate_is_reported_and_holds_up_no_other(master: Cluster) -> None:
    create(master, SECRETS, "mine", data={"password": "eA=="})
    request_certificate(master, "foreign", "foreign.test", chosen="nginx")
    for name, host in {"blocked": "blocked.test", "mine": "a.test", "wild": "*.a.test", "shop": "shop.test"}.items():
        request_certificate(master, name, host)
    eventually(lambda: certificate_in(master, "shop") and len(warnings(master)) == 3, step=1)
    blocked, mine, wild = warnings(master)
    assert "forbidden by policy" in blocked and "will not overwrite" in mine and "DNS challenge" in wild
    assert master.http("GET", f"{SECRETS}/mine")[1]["data"] == {"password": "eA=="}
    assert master.http("GET", f"{SECRETS}/foreign")[0] == 404
    eventually(lambda: "CertificateFailed" in master.ok("events", "--for=ingress/blocked"))
    for name in ("blocked", "mine", "wild"):
        master.http("DELETE", f"{INGRESSES}/{name}")
    eventually(lambda: not warnings(master), step=1)


def test_a_route_that_traefik_drops_is_named_until_it_is_corrected(master: Cluster) -> None:
    broken = routes.ingress("lost", "default", router={"middlewares": "redirect@file"}, backend="kubernetes", port=443)
    create(master, INGRESSES, "lost", **broken)

    def named_by() -> list[bool]:
        status = ingress_status.lines(ingress_status.status(load(str(master.data_dir))))
        with Client.sync(load(str(master.data_dir)).admin_kubeconfig) as client:
            why = client.why("ingress/lost", namespace="default")
        return ["the middleware redirect@file does not exist" in str(each) for each in (status, why)]

    eventually(lambda: named_by() == [True, True])
    master.http("DELETE", "/api/v1/namespaces/default/events")  # as if they had expired
    eventually(lambda: named_by() == [True, True])
    master.ok("annotate", "ingress/lost", f"{routes.PREFIX}router.middlewares-")
    eventually(lambda: named_by() == [False, False])
    master.http("DELETE", f"{INGRESSES}/lost")


def test_the_failures_of_one_namespace_neither_hide_nor_imitate_those_of_another() -> None:
    lines = certificates.failure_lines([["a/x\nb/y: refused"] * 100, [], ["b/shop: refused"]])
    assert lines[:2] == ["a/x b/y: refused", "b/shop: refused"] and lines[-1] == "failures not shown: 81"


def test_a_certificate_is_replaced_only_when_it_must_be(master: Cluster, acme: Pebble) -> None:
    secret, server = master.http("GET", f"{SECRETS}/shop")[1], acme.flags[1].partition("=")[2]
    end = certificate_in(master, "shop").not_valid_after_utc.timestamp()
    assert round((end - certificates.renewal_time(secret, ["shop.test"], server)) / 86400) == 30
    assert certificates.renewal_time(secret, ["shop.test", "new.test"], server) == 0
    assert certificates.renewal_time(secret | {"data": {"tls.crt": "eA==", "tls.key": "eA=="}}, [], server) == 0
    master.http("DELETE", f"{SECRETS}/shop")
    eventually(lambda: certificate_in(master, "shop"), step=1)


def problem(master: Cluster) -> str:
    return str(ingress_status.status(load(str(master.data_dir)))["problem"])


def test_deleted_objects_come_back_as_they_were(master: Cluster) -> None:
    key, before = master.http("GET", ACCOUNT)[1]["data"], master.http("GET", DAEMON_SET)[1]["spec"]
    master.ok("delete", "--wait=false", "all,secrets,configmaps,serviceaccounts,ingresses", "--all", "-n", NAMESPACE)
    master.ok("delete", "ingressclass/traefik", "gatewayclass/traefik", "clusterrole/knarr-ingress", "--wait=false")
    eventually(lambda: not problem(master), step=1)
    assert master.http("GET", ACCOUNT)[1]["data"] == key and master.http("GET", DAEMON_SET)[1]["spec"] == before
    assert "is-default-class" in str(master.http("GET", f"{CLASSES}/traefik")[1]["metadata"]["annotations"])
    ingress(master, "enable")
    assert master.http("GET", DAEMON_SET)[1]["metadata"]["generation"] == 1, "the command finds nothing to change"


def test_every_object_of_the_ingress_has_a_copy(master: Cluster) -> None:
    copies = parse_copies(master.http("GET", COPIES)[1])
    assert {f"{each['kind']}/{each['metadata']['name']}" for each in base_objects()} < copies.keys()


def test_the_pods_of_a_deleted_service_account_are_replaced(master: Cluster) -> None:
    master.ok("delete", "--wait=false", "serviceaccount/traefik", "-n", NAMESPACE)
    eventually(lambda: master.http("GET", DAEMON_SET)[1]["metadata"]["generation"] == 2)


def test_a_deleted_namespace_fails_status_and_comes_back_after_a_restart(master: Cluster) -> None:
    path, key = f"/api/v1/namespaces/{NAMESPACE}", master.http("GET", ACCOUNT)[1]["data"]
    create(master, f"{path}/configmaps", "slow", metadata={"name": "slow", "finalizers": ["example.com/slow"]})
    master.http("DELETE", path)
    eventually(lambda: master.http("GET", ACCOUNT)[0] == 404)
    assert "is being deleted" in problem(master)
    assert master.restart().code == 0
    master.ok("patch", "configmap/slow", "-n", NAMESPACE, "-p", '{"metadata": {"finalizers": null}}')
    eventually(lambda: not problem(master), step=1)
    assert master.http("GET", ACCOUNT)[1]["data"] == key and container(master)["image"] == "mirror/traefik:3"


def test_a_deleted_crd_fails_status(master: Cluster) -> None:
    master.ok("delete", f"crd/grpcroutes.{gateway_crds.GROUP}")
    eventually(lambda: problem(master) == "the CRD of GRPCRoute is missing")
    assert "installed 1 " in ingress(master, "enable")


def test_crds_routes_and_certificates_outlast_disable(master: Cluster) -> None:
    before = certificate_in(master, "shop")
    ingress(master, "disable")
    assert master.http("GET", DAEMON_SET)[0] == 404 and not master.http("GET", CLASSES)[1]["items"]
    assert len(master.http("GET", CRDS)[1]["items"]) == 10 and master.http("GET", f"{INGRESSES}/shop")[0] == 200
    assert ingress_status.status(load(str(master.data_dir))) == {}
    eventually(lambda: master.http("GET", COPIES)[0] == 404)
    ingress(master, "enable")
    request_certificate(master, "third", "third.test")
    eventually(lambda: certificate_in(master, "third"), step=1)
    assert certificate_in(master, "shop") == before
    master.http("DELETE", f"{INGRESSES}/third")


def test_a_certificate_is_renewed_as_it_ages(master: Cluster, tmp_path: Path) -> None:
    seen = {certificate_in(master, "shop")}
    with pebble(tmp_path, ADDRESS, lifetime_seconds=12) as other:
        ingress(master, "enable", *other.flags)
        eventually(lambda: seen.add(certificate_in(master, "shop")) or len(seen) == 3, step=1)
        ingress(master, "enable", "--acme-email=none", "--timeout=0")


def test_another_traefik_keeps_its_gateway_classes(master: Cluster) -> None:
    assert OWN_GATEWAY_CLASS_BY_LABEL not in container(master)["args"]
    create(master, CLASSES, "internal", spec={"controller": "traefik.io/ingress-controller"})
    assert "serves only Gateways with" in ingress(master, "enable", "--timeout=0")
    assert OWN_GATEWAY_CLASS_BY_LABEL in container(master)["args"], "the image may be Traefik 3.7"
    ingress(master, "enable", "--timeout=0", "--image=none")
    assert OWN_GATEWAY_CLASS in container(master)["args"]


def test_status_fails_while_traefik_cannot_run(master: Cluster) -> None:
    with pytest.raises(Refusal, match="gave up"):
        ingress(master, "enable", "--node-selector=edge=true", "--timeout=1")
    eventually(lambda: "error: no node can run Traefik" in run(KNARR, "status", "--data-dir", master.data_dir).err)


def test_status_fails_if_the_settings_are_gone_without_a_copy(master: Cluster) -> None:
    ingress(master, "disable")
    master.ok("delete", "configmap/settings", "-n", NAMESPACE)
    own_class = next(each for each in base_objects() if each["kind"] == "IngressClass")
    create(master, CLASSES, "traefik", **own_class)
    assert "its settings in the namespace knarr-ingress are gone" in problem(master)
    ingress(master, "disable")
    assert ingress_status.status(load(str(master.data_dir))) == {}
