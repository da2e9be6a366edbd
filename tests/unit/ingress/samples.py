"""Objects of an installed ingress."""

from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from knarr.client.protocol import Resource
from knarr.client.resources import DAEMON_SETS, INGRESSES, PODS, SERVICES
from knarr.ingress import objects
from knarr.ingress.settings import GATEWAY_KINDS, GATEWAYS, MANAGER, NAME, NAMESPACE, IngressSettings
from knarr.kits.crypto.certificates import make_key, pem_of, pem_of_key

from tests.support.jumping_clock import EPOCH
from tests.support.memory_api import condition

GROUP = GATEWAYS.group
ADDRESS = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
ROLLED_OUT = {"observedGeneration": 1, "desiredNumberScheduled": 2, "numberReady": 2, "updatedNumberScheduled": 2}
GATEWAY_RESOURCES = {
    kind: Resource(GROUP, "v1", f"{kind.lower()}{'es' if kind.endswith('s') else 's'}", kind, kind != "GatewayClass")
    for kind in GATEWAY_KINDS
}


def crd(kind, release="v1.7.1", channel="standard", manager=MANAGER, served=True):
    resource = GATEWAY_RESOURCES[kind]
    annotations = {f"{GROUP}/bundle-version": release, f"{GROUP}/channel": channel}
    managed = [{"manager": manager, "fieldsV1": {"f:spec": {"f:versions": {}}}}, {"manager": "server"}]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": resource.group_resource, "annotations": annotations, "managedFields": managed},
        "spec": {
            "group": GROUP,
            "names": {"kind": kind, "plural": resource.plural},
            "scope": "Namespaced" if resource.namespaced else "Cluster",
            "versions": [{"name": "v1", "served": served}, {"name": "v1alpha2", "served": True}],
        },
    }


def put(api, item):
    resource = next(each for each in api.served if (each.api_version, each.kind) == (item["apiVersion"], item["kind"]))
    return api.put(resource, item["metadata"]["name"], item["metadata"].get("namespace", ""), **item)


def install(api, **options):
    """Store the objects of a Traefik that serves."""
    settings = IngressSettings(**{"enabled": True, "gateway_api": False, "is_previous_minor": False} | options)
    if settings.gateway_api:
        api.served += GATEWAY_RESOURCES.values()
    thumbprint = "print" if settings.acme_email else ""
    for each in (settings.to_config_map(), *objects.traefik_objects(settings, objects.Scope(), thumbprint)):
        put(api, each)
    template = api.put(DAEMON_SETS, NAME, NAMESPACE, status=ROLLED_OUT)["spec"]["template"]
    api.put(PODS, "traefik-1", NAMESPACE, **template, status={"conditions": [condition("Ready")]})
    api.put(SERVICES, NAME, NAMESPACE, status=ADDRESS)
    return settings


def ingress(api, name, namespace="shop", class_name=NAME, service="web", status=None, metadata=None, **spec):
    backend = {"service": {"name": service, "port": {"number": 80}}}
    path = {"path": "/", "pathType": "Prefix", "backend": backend}
    spec |= {"ingressClassName": class_name, "rules": [{"host": f"{name}.example.com", "http": {"paths": [path]}}]}
    api.put(INGRESSES, name, namespace, spec=spec, status=status, metadata=metadata or {})


def key_pair(hosts, start=EPOCH, lifetime=90 * 3600):
    """The data of a Secret, with a certificate that is valid from this Unix time."""
    key = make_key()
    name = x509.Name.from_rfc4514_string("CN=test")
    dates = [datetime.fromtimestamp(each, UTC).replace(tzinfo=None) for each in (start, start + lifetime)]
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *dates)
    builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
    return {"tls.crt": pem_of(builder.sign(key, hashes.SHA256())), "tls.key": pem_of_key(key).decode()}
