"""Goal: no route, annotation or certificate of one namespace reaches the sites of another.
Method: a server without controllers. The Gateway API's kinds are CRDs without a schema."""

import base64
import datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from knarr import Client, Cluster
from knarr.client.http import HttpClient
from knarr.client.kubeconfig import load_kubeconfig
from knarr.client.resources import INGRESSES
from knarr.client.wire import Blocking, finish
from knarr.errors import Forbidden
from knarr.kits.crypto.certificates import make_key, pem_of, pem_of_key

GATEWAY_API = "gateway.networking.k8s.io"
GATEWAY_KINDS = ("Gateway", "ListenerSet", "HTTPRoute", "TLSRoute", "TCPRoute", "ReferenceGrant")
TRAEFIK = "traefik.ingress.kubernetes.io/"
KEY = make_key()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(controllers=()) as cluster:
        client = cluster.client
        for name, controller in (("traefik", "traefik.io/ingress-controller"), ("other", "example.com/other")):
            client.create(build("networking.k8s.io/v1", "IngressClass", name, spec={"controller": controller}))
        for name in ("shop", "shop-staging", "shop--preview"):
            client.create(build("v1", "Namespace", name))
        client.create(build("v1", "Namespace", "team", {"knarr.dev/hosts": "team.test, *.apps.test"}))
        for kind in GATEWAY_KINDS:
            client.wait(client.create(definition(kind)), "condition=Established")
        yield cluster


@pytest.fixture(scope="module")
def api(cluster):
    return cluster.client


def build(api_version, kind, name, annotations=None, **content):
    metadata = {"name": name, "annotations": annotations or {}}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **content}


def definition(kind):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    plural = f"{kind.lower()}s"
    spec = {
        "group": GATEWAY_API,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    approval = {"api-approved.kubernetes.io": "unapproved, for tests"}
    return build("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.{GATEWAY_API}", approval, spec=spec)


def backend(service="web", port=80):
    return {"service": {"name": service, "port": {"name" if isinstance(port, str) else "number": port}}}


def ingress(name="site", host="team.test", service="web", port=80, annotations=None, **spec):
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend(service, port)}]
    spec = {"ingressClassName": "traefik", "rules": [{"host": host, "http": {"paths": paths}}]} | spec
    return build("networking.k8s.io/v1", "Ingress", name, annotations, spec=spec)


def gateway_object(kind, name="site", **spec):
    return build(f"{GATEWAY_API}/v1", kind, name, spec=spec)


def listener(hostname="team.test", protocol="HTTPS", port=443, **more):
    return {"name": "a", "hostname": hostname, "protocol": protocol, "port": port, **more}


def certificate(common_name, *names):
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
    day = datetime.datetime(2026, 1, 1)
    builder = x509.CertificateBuilder(subject, subject, KEY.public_key(), 1, day, day)
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(list(map(x509.DNSName, names))), critical=False)
    return pem_of(builder.sign(KEY, hashes.SHA256()))


def secret(name, chain, key=None):
    data = {"tls.crt": chain, "tls.key": key or pem_of_key(KEY).decode()}
    return build("v1", "Secret", name, data={k: base64.b64encode(v.encode()).decode() for k, v in data.items()})


def refusal(api, namespace, item):
    """Why the object cannot be applied, or "" if it can. Nothing is stored."""
    try:
        api.apply(item, namespace=namespace, dry_run=True)
    except Forbidden as error:
        return str(error)
    return ""


def test_an_ingress_that_traefik_would_confuse_with_another_is_refused(api):
    api.create(ingress("a", "b.test", tls=[{"secretName": "tls"}]), namespace="shop-staging")
    api.create(ingress("a", "c.test"), namespace="shop--preview")
    api.create(ingress("own", "d.test", "api", "admin-http"), namespace="shop")
    assert (
        "Traefik would confuse port 80 of the Service shop/staging-web with port 80 of the Service shop-staging/web,"
        " because it calls both shop-staging-web-80"
    ) in refusal(api, "shop", ingress(service="staging-web"))
    assert "shop--preview/web" in refusal(api, "shop", ingress(service="preview-web"))
    assert "the Service shop/api," in refusal(api, "shop", ingress(service="api-admin", port="http"))
    assert "a route of the Ingress shop-staging/a" in refusal(api, "shop", ingress("staging", "a.b.test"))
    assert "the Secret shop-staging/tls" in refusal(api, "shop", ingress(tls=[{"secretName": "staging-tls"}]))
    assert not refusal(api, "shop", ingress(service="staging-web", port=81))
    assert not refusal(api, "shop-staging", ingress("shares-its-service", tls=[{"secretName": "tls"}]))


def test_names_conflict_only_in_traefiks_classes(api):
    api.create(ingress("first", service="db"), namespace="shop-staging")
    api.create(ingress("second", service="staging-db", ingressClassName="other"), namespace="shop")
    assert "would confuse" in refusal(api, "shop", ingress("second", service="staging-db"))


def test_a_stored_conflict_does_not_block_other_changes(api):
    for namespace, service in (("shop", "staging-old"), ("shop-staging", "old")):
        api.create(ingress("old", service=service, ingressClassName="later"), namespace=namespace)
    spec = {"controller": "traefik.io/ingress-controller"}
    api.create(build("networking.k8s.io/v1", "IngressClass", "later", spec=spec))
    assert not refusal(api, "shop", ingress("old", "renamed.test", "staging-old", ingressClassName="later"))


SHARED = [{"name": "main", "namespace": "shop"}]
OWN = [{"name": "site"}]
INTERNAL = {"group": "traefik.io", "kind": "TraefikService", "name": "api@internal"}
MIRROR = {"type": "RequestMirror", "requestMirror": {"backendRef": INTERNAL}}
SERVICE = {"ports": [{"port": 80}]}
PATHS = ingress()["spec"]["rules"]
REGEXP = {"type": "RegularExpression", "value": "[a-z]{1000}"}
CORS = {"type": "CORS", "cors": {"allowOrigins": ["https://*.team.test"]}}
HEADER = {"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": [{"name": "a", "value": "b" * 4000}]}}
LARGE_RULE = {"matches": [{}] * 6, "backendRefs": [{"name": "web"}] * 3}
HARMFUL = [
    (ingress(rules=PATHS * 33), "it has 33 paths, and this namespace allows 32"),
    (ingress(annotations={TRAEFIK + "router.middlewares": "redirect-to-https@file,redirect-to-https@file"}), "twice"),
    (build("v1", "Service", "a", {TRAEFIK + "service.sticky.cookie.name": "a" * 257}, spec=SERVICE), "256 bytes"),
    (gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"backendRefs": [{"filters": [CORS]}]}]), "allowOrigins"),
    (gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"matches": [{}] * 9, "filters": [HEADER]}]), "each match"),
    (ingress(tls=[{"hosts": ["team.test"] * 3000}]), "larger than 32 KiB"),
    (ingress(annotations={TRAEFIK + "router.pathmatcher": "PathRegexp"}), "may name only Path and PathPrefix"),
    (gateway_object("HTTPRoute", parentRefs=OWN * 2, rules=[LARGE_RULE]), "it has 36 combinations"),
    (gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"matches": [{"path": REGEXP}]}]), "RegularExpression"),
    (gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"matches": [{"headers": [REGEXP]}]}]), "RegularExpression"),
    (gateway_object("Gateway", listeners=[listener(tls={"options": {"a": "b"}})]), "tls.options are not allowed"),
    (ingress(host="shop.test"), "spec.rules[0].host names shop.test, but this namespace may serve only team.test, *."),
    (ingress(host=""), "spec.rules[0].host is required"),
    (ingress(host="*.test"), "names *.test"),
    (ingress(host="apps.test"), "names apps.test"),
    (ingress(host="myapps.test"), "names myapps.test"),
    (ingress(host="www.team.test"), "names www.team.test"),
    (ingress(host="shop.test", ingressClassName="other"), "names shop.test"),
    (ingress(defaultBackend=backend()), "spec.defaultBackend"),
    (ingress(tls=[{"hosts": ["shop.test"], "secretName": "a"}]), "spec.tls[0].hosts names shop.test"),
    (ingress(tls=[{"secretName": f"s{index}"} for index in range(101)]), "at most 100 Secrets"),
    (ingress(annotations={TRAEFIK + "router.entrypoints": "web,health"}), "may name only web and websecure"),
    (ingress(annotations={TRAEFIK + "router.middlewares": "challenge@file"}), "only redirect-to-https@file"),
    (ingress(annotations={TRAEFIK + "router.tls.options": "x@file"}), "router.tls.options is not allowed"),
    (build("v1", "Service", "a", spec=SERVICE | {"externalIPs": ["192.0.2.1"]}), "spec.externalIPs"),
    (build("v1", "Service", "a", {TRAEFIK + "service.serverstransport": "x@file"}, spec=SERVICE), "is not allowed"),
    (gateway_object("Gateway", listeners=[listener("")]), "spec.listeners[0].hostname is required"),
    (gateway_object("Gateway", listeners=[listener(protocol="TCP")]), "must be HTTP on port 80"),
    (gateway_object("Gateway", listeners=[listener(protocol="HTTP", port=8082)]), "must be HTTP on port 80"),
    (gateway_object("Gateway", listeners=[listener()], tls={"frontend": {}}), "applies to a whole port"),
    (gateway_object("ListenerSet", listeners=[listener("shop.test")]), "names shop.test"),
    (gateway_object("HTTPRoute", parentRefs=OWN + SHARED), "spec.hostnames is required"),
    (gateway_object("TLSRoute", parentRefs=SHARED, hostnames=["team.test", "shop.test"]), "names shop.test"),
    (gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"backendRefs": [INTERNAL]}]), "not a TraefikService"),
    (gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"filters": [MIRROR]}]), "not a TraefikService"),
    (gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"filters": [{"type": "ExtensionRef"}]}]), "ExtensionRef"),
    (gateway_object("TCPRoute", parentRefs=SHARED), "tcproutes take requests for every host name"),
    (gateway_object("ReferenceGrant", to=[{"kind": "Secret"}]), "must name each Secret"),
]


@pytest.mark.parametrize(("item", "reason"), HARMFUL, ids=lambda value: value if isinstance(value, str) else "")
def test_only_a_tenant_is_refused_what_affects_other_hosts(api, item, reason):
    assert reason in refusal(api, "team", item)
    assert not refusal(api, "default", item)


def test_a_tenant_serves_its_own_hosts(api):
    annotations = {TRAEFIK + "router.middlewares": "redirect-to-https@file", TRAEFIK + "router.priority": "9"}
    annotations[TRAEFIK + "router.respondingtimeouts.writetimeout"] = "1h"
    for item in (
        ingress(annotations=annotations, tls=[{"hosts": ["team.test"], "secretName": "not-there-yet"}]),
        *(ingress(host=host) for host in ("a.apps.test", "a.b.apps.test", "*.apps.test")),
        build("v1", "Service", "a", {TRAEFIK + "service.sticky.cookie": "true"}, spec=SERVICE),
        gateway_object("Gateway", listeners=[listener(), listener("*.apps.test", "HTTP", 80)]),
        gateway_object("HTTPRoute", parentRefs=OWN, rules=[{"backendRefs": [{"name": "web", "port": 80}]}]),
        gateway_object("HTTPRoute", parentRefs=SHARED, hostnames=["team.test"]),
    ):
        assert not refusal(api, "team", item)


GOOD = certificate("Origin Certificate", "team.test", "*.apps.test") + certificate("R11")
CHAINS = {
    "dns-name": (certificate("team.test", "shop.test"), "names shop.test"),
    "common-name": (certificate("SHOP.test.", "team.test"), "names SHOP.test."),
    "comma": (certificate("shop.test,a.apps.test"), "names shop.test"),
    "wildcard": (certificate("team.test", "*.test"), "names *.test"),
    "one-label": (certificate("team.test", "wiki"), "names wiki"),
    "second-block": (GOOD + certificate("shop.test"), "names shop.test"),
    "odd-block": ("x" + certificate("shop.test") + GOOD, "cannot be read"),
    "path": ("/dev/zero", "must be in PEM format"),
}


@pytest.mark.parametrize("name", CHAINS)
def test_a_foreign_certificate_may_be_stored_but_not_served(api, name):
    chain, reason = CHAINS[name]
    api.create(secret(name, chain), namespace="team")
    tls = {"certificateRefs": [{"name": name}]}
    assert reason in refusal(api, "team", ingress(tls=[{"secretName": name}]))
    assert reason in refusal(api, "team", gateway_object("Gateway", listeners=[listener(tls=tls)]))
    assert reason in refusal(api, "team", gateway_object("ReferenceGrant", to=[{"kind": "Secret", "name": name}]))


@pytest.mark.parametrize("kind", ["Ingress", "ListenerSet"])
def test_a_served_secret_cannot_get_a_foreign_certificate(api, kind):
    name = f"of-{kind.lower()}"
    user = ingress(name, tls=[{"secretName": name}])
    if kind != "Ingress":
        user = gateway_object(kind, name, listeners=[listener(tls={"certificateRefs": [{"name": name}]})])
    api.create(user, namespace="team")
    foreign = secret(name, certificate("shop.test"))
    assert f"/{name} uses it, and the certificate in the Secret {name} names shop.test" in refusal(api, "team", foreign)
    api.create(secret(name, GOOD), namespace="team")
    assert "names shop.test" in refusal(api, "team", foreign)
    assert "PEM format" in refusal(api, "team", secret(name, GOOD, key="/dev/zero"))


def test_a_route_that_is_older_than_the_annotation_can_only_be_corrected_or_removed(api):
    api.create(build("v1", "Namespace", "old"))
    api.create(ingress(host=""), namespace="old")
    api.apply(build("v1", "Namespace", "old", {"knarr.dev/hosts": ""}))
    assert not refusal(api, "old", ingress(host="", annotations={"note": "a"}))
    assert "may serve no host name" in refusal(api, "old", ingress(host="", service="other"))
    assert refusal(api, "old", ingress(host="", annotations={TRAEFIK + "router.priority": "9999"}))
    api.delete("ingress/site", namespace="old")


@pytest.fixture(scope="module")
def editor(cluster, api):
    """A client that may write routes in every namespace, but is no administrator."""
    rbac = "rbac.authorization.k8s.io"
    rules = [{"apiGroups": ["networking.k8s.io", GATEWAY_API], "resources": ["*"], "verbs": ["*"]}]
    api.create(build(f"{rbac}/v1", "ClusterRole", "routes", rules=rules))
    role, user = {"apiGroup": rbac, "kind": "ClusterRole", "name": "routes"}, {"kind": "User", "name": "editor"}
    api.create(build(f"{rbac}/v1", "ClusterRoleBinding", "routes", roleRef=role, subjects=[user]))
    with Client.sync(load_kubeconfig(cluster.kubeconfig).with_headers(Impersonate_User="editor")) as client:
        yield client


def routes_for(host, name="taker"):
    return ingress(name, host), gateway_object("HTTPRoute", name, parentRefs=SHARED, hostnames=[host])


@pytest.mark.parametrize("kind", [0, 1], ids=["Ingress", "HTTPRoute"])
@pytest.mark.parametrize(("first", "second"), [("team", "default"), ("default", "team")])
def test_a_tenant_and_another_namespace_cannot_take_each_others_host(api, editor, first, second, kind):
    host = f"{first}-{kind}.apps.test"
    editor.create(routes_for(host, f"first-{kind}")[kind], namespace=first)
    for item in routes_for(host):
        assert f"another namespace already routes {host}; use another name" in refusal(editor, second, item)
        assert not refusal(editor, first, item)
    editor.create(ingress(f"renamed-{kind}", f"free-{host}"), namespace=second)
    assert "already routes" in refusal(editor, second, ingress(f"renamed-{kind}", host))


def test_only_a_tenants_wildcard_is_refused_for_the_names_in_it(editor):
    editor.create(ingress("wiki", "wiki.staff.apps.test"), namespace="default")
    assert "already routes a name in *.staff.apps.test" in refusal(editor, "team", ingress(host="*.staff.apps.test"))
    editor.create(ingress("lab", "a.lab.apps.test"), namespace="team")
    editor.create(ingress("catch-all", "*.lab.apps.test"), namespace="default")
    assert not refusal(editor, "team", ingress(host="b.lab.apps.test"))


def test_an_administrator_shares_a_host_with_a_warning_and_both_namespaces_keep_it(cluster, editor):
    host = "shared.apps.test"
    editor.create(ingress("shared", host), namespace="team")
    http = HttpClient(load_kubeconfig(cluster.kubeconfig), wire=Blocking())
    finish(http.call("POST", INGRESSES.path("default"), None, ingress("shared", host)))
    (warning,) = http.transport.warnings()
    http.transport.close()
    assert warning.startswith(f"another namespace already routes {host}, so")
    for namespace in ("team", "default"):
        assert not refusal(editor, namespace, ingress("shared", host, port=81))
        assert not refusal(editor, namespace, ingress("more", host))


def test_a_host_is_not_taken_from_its_owner_by_challenges_or_among_other_namespaces(api, editor):
    for host in ("team.test", "no-tenant.test"):
        api.create(ingress(host, host, service="owner"), namespace="shop--preview")
    assert not refusal(editor, "team", ingress(host="team.test"))
    assert not refusal(editor, "default", ingress(host="no-tenant.test"))
    editor.create(ingress("secure", "secure.apps.test"), namespace="team")
    solver, route = routes_for("secure.apps.test")
    solver["spec"]["rules"][0]["http"]["paths"][0]["path"] = path = "/.well-known/acme-challenge/token"
    route["spec"]["rules"] = [{"matches": [{"path": {"type": "Exact", "value": path}}]}]
    assert not refusal(editor, "default", solver) and not refusal(editor, "default", route)
    route["spec"]["rules"].append({})
    assert "already routes" in refusal(editor, "default", route)
