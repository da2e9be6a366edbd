"""Short forms of the objects that entrances lead through."""

from knarr.diagnosis.entrances.objects import GROUPS, Objects
from knarr.diagnosis.entrances.table import Entrances

from tests.unit.diagnosis import fake_api
from tests.unit.diagnosis.fake_api import NAMESPACE

BUILT_IN = {"labels": {"app.kubernetes.io/managed-by": "knarr-ingress"}}


def made(kind, name, spec=None, status=None, namespace=NAMESPACE, metadata=None, **fields):
    item = fake_api.stored(kind, name, spec, status, metadata, apiVersion=f"{GROUPS[kind]}/v1".lstrip("/"), **fields)
    if "namespace" in item["metadata"]:
        item["metadata"]["namespace"] = namespace
    return item


def pod(name="web", namespace=NAMESPACE, *, ready=True, ports=None, address="10.244.0.2", labels=None, **spec):
    """Its label `app` is its name up to a hyphen."""
    declared = [{"name": "http", "containerPort": 8080}] if ports is None else ports
    containers = [fake_api.container(ports=[{"protocol": "TCP"} | each for each in declared], env=spec.pop("env", []))]
    metadata = {"namespace": namespace, "labels": labels or {"app": name.partition("-")[0]}}
    item = fake_api.pod(name, containers, None if ready else fake_api.waiting("ContainerCreating"), metadata, **spec)
    item["status"]["podIPs"] = [{"ip": address}]
    return item | {"apiVersion": "v1"}


def service(name="web", namespace=NAMESPACE, *, ports=({},), addresses=(), **spec):
    own = [{"name": "www", "port": 80, "targetPort": 8080, "protocol": "TCP"} | each for each in ports]
    status = {"loadBalancer": {"ingress": [{"ip": each} for each in addresses]}}
    return made("Service", name, {"selector": {"app": name}, "ports": own} | spec, status, namespace)


def endpoint_slice(port_name="www", *ready):
    endpoints = [{"conditions": {"ready": each}} for each in ready]
    metadata = {"labels": {"kubernetes.io/service-name": "web"}}
    ports = [{"name": port_name, "port": 1, "protocol": "TCP"}]
    return made("EndpointSlice", "web", metadata=metadata, addressType="IPv4", endpoints=endpoints, ports=ports)


def policy(name="guard", app="web", namespace=NAMESPACE, **rules):
    """rules: `ingress`, `egress` or both."""
    spec = {
        "podSelector": {"matchLabels": {"app": app}} if app else {},
        "policyTypes": [each.title() for each in rules],
    }
    return made("NetworkPolicy", name, spec | rules, namespace=namespace)


def app(name):
    return {"podSelector": {"matchLabels": {"app": name}}}


def in_namespace(name):
    return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}


def ingress(name="shop", backend="web", port=80, path="/api", path_type="Prefix", metadata=None, **spec):
    target = {"service": {"name": backend, "port": {"name" if isinstance(port, str) else "number": port}}}
    rules = [{"host": "shop.example", "http": {"paths": [{"path": path, "pathType": path_type, "backend": target}]}}]
    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
    return made("Ingress", name, {"ingressClassName": "traefik", "rules": rules} | spec, status, metadata=metadata)


def built_in_ingress(ready=True):
    ports = [{"name": "web", "port": 80, "targetPort": 80}, {"name": "websecure", "port": 443, "targetPort": 443}]
    return [
        made("IngressClass", "traefik", metadata=BUILT_IN),
        made("GatewayClass", "traefik", metadata=BUILT_IN),
        service("traefik", "knarr-ingress", ports=ports),
        pod("traefik", "knarr-ingress", ports=[], ready=ready),
    ]


def gateway(namespace=NAMESPACE, **listener):
    listeners = [{"name": "web", "protocol": "HTTP", "port": 80} | listener]
    return made("Gateway", "main", {"gatewayClassName": "traefik", "listeners": listeners}, namespace=namespace)


def route(*backends, parent=None, kind="HTTPRoute", hostnames=("shop.example",), **rule):
    refs = [{"name": "web", "port": 80} | each for each in backends or [{}]]
    rules = [{"matches": [{"path": {"type": "PathPrefix", "value": "/api"}}], "backendRefs": refs} | rule]
    spec = {"parentRefs": [{"name": "main"} | (parent or {})], "hostnames": list(hostnames), "rules": rules}
    return made(kind, "shop", spec)


def table(*items, **options):
    return Entrances(Objects(items, **options))


def row(entrances, name):
    return next(each for key, each in entrances.rows().items() if str(key) == name)


def outcomes(*items, **options):
    """For each row but the built-in ingress' own: its ready pods, the code of its end, and of its doubt after a `?`."""
    found = {}
    for key, each in table(*items, **options).rows().items():
        ready, end, doubt, _, _ = each.way
        if each.source.namespace != "knarr-ingress":
            found[str(key)] = f"{ready}{f' {end.code}' if end else ''}{f' ?{doubt.code}' if doubt else ''}"
    return found
