"""The options of `knarr ingress enable`. They are kept in a ConfigMap, so every master has the same options."""

import base64
import json
import re
from dataclasses import asdict, dataclass, field, fields
from typing import Final

from knarr.client.protocol import Object, Resource
from knarr.cluster.refusal import Refusal

NAMESPACE: Final = "knarr-ingress"
NAME: Final = "traefik"  # the name of the DaemonSet, the Service, and both classes
SETTINGS: Final = "settings"
ACCOUNT_SECRET: Final = "acme-account"
FAILURES: Final = "acme-failures"  # A ConfigMap for `knarr status`.
COPIES_NAMESPACE, COPIES, COPIES_KEY = "kube-system", "knarr-ingress", "objects"  # The Secret of repair.py.
MANAGER: Final = "knarr-ingress"
MANAGED_BY: Final = "app.kubernetes.io/managed-by"
IMAGE: Final = "docker.io/library/traefik:v3.8.3"
LETS_ENCRYPT: Final = "https://acme-v02.api.letsencrypt.org/directory"
GATEWAYS: Final = Resource("gateway.networking.k8s.io", "v1", "gateways", "Gateway")
GATEWAY_CLASSES: Final = Resource(GATEWAYS.group, "v1", "gatewayclasses", "GatewayClass", namespaced=False)
PREVIOUS_MINOR: Final = 7  # Traefik 3.7, which release 0.4 installed
_SHARED_KINDS: Final = ("GatewayClass", "Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "BackendTLSPolicy")
GATEWAY_KINDS: Final = dict.fromkeys((*_SHARED_KINDS, "ListenerSet", "ReferenceGrant", "TCPRoute"), "v1")
"""Traefik serves no Gateway until it can watch all of these kinds."""
_PREVIOUS_GATEWAY_KINDS: Final = dict.fromkeys(_SHARED_KINDS, "v1") | {"ReferenceGrant": "v1beta1"}


@dataclass(frozen=True, slots=True)
class IngressSettings:
    enabled: bool = False
    image: str = ""  # Empty for IMAGE, which changes with knarr's releases.
    node_selector: dict[str, str] = field(default_factory=dict)
    address: str = ""  # An address of the pool, or IPV4,IPV6; empty for any.
    gateway_api: bool = True
    acme_email: str = ""  # Empty if ACME is off.
    acme_server: str = ""
    acme_ca: str = ""  # PEM
    trusted_proxies: list[str] = field(default_factory=list)  # networks whose X-Forwarded headers are kept
    proxy_protocol: list[str] = field(default_factory=list)  # networks whose PROXY headers are read
    traefik_args: list[str] = field(default_factory=list)  # each as --NAME=VALUE
    is_previous_minor: bool = True  # whether Traefik 3.7 was installed; release 0.4 did not store this

    @classmethod
    def parse(cls, config_map: Object | None) -> IngressSettings:
        """Read the settings from their ConfigMap. Raises Refusal if it is damaged."""
        try:
            stored = dict(json.loads(((config_map or {}).get("data") or {}).get(SETTINGS, "{}")))
        except ValueError, TypeError:
            hint = "delete it, and run `knarr ingress enable` with all options"
            raise Refusal(f"the ConfigMap {NAMESPACE}/{SETTINGS} is damaged", hint) from None
        return cls(**{each.name: stored[each.name] for each in fields(cls) if each.name in stored})

    @property
    def addresses(self) -> list[str]:
        return self.address.split(",") if self.address else []

    @property
    def acme_options(self) -> tuple[str, str, str]:
        return self.acme_email, self.acme_server, self.acme_ca

    @property
    def gateway_kinds(self) -> dict[str, str]:
        """The version of each kind that the installed Traefik watches."""
        return _PREVIOUS_GATEWAY_KINDS if self.is_previous_minor else GATEWAY_KINDS

    def to_config_map(self) -> Object:
        return own_object("ConfigMap", SETTINGS, data={SETTINGS: json.dumps(asdict(self), indent=1)})


def minor_of(image: str) -> int | None:
    """The minor release of Traefik 3 in the image's tag; None if the tag does not tell."""
    found = re.search(r":v?3\.(\d+)[^/]*$", image)
    return int(found[1]) if found else None


def version_of(image: str) -> tuple[int, ...]:
    """The major, minor and patch version in the image's tag; empty unless the tag has all three."""
    found = re.search(r":v?(\d+)\.(\d+)\.(\d+)[^/]*$", image)
    return tuple(map(int, found.groups())) if found else ()


def own_object(kind: str, name: str, namespace: str = NAMESPACE, **content: object) -> Object:
    """An object of the core group, with the label that marks it as knarr's."""
    metadata = {"name": name, "namespace": namespace, "labels": {MANAGED_BY: MANAGER}}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **content}


def parse_copies(secret: Object | None) -> dict[str, Object]:
    """The copies of the ingress' objects, by KIND/NAME; none if the Secret is missing or damaged."""
    try:
        return dict(json.loads(base64.b64decode((secret or {})["data"][COPIES_KEY])))
    except KeyError, ValueError, TypeError:
        return {}


def class_of(route: Object) -> str:
    """The class that an Ingress or a Gateway names; "" if it names none."""
    spec, annotations = route.get("spec") or {}, route["metadata"].get("annotations") or {}
    named = spec.get("ingressClassName") or spec.get("gatewayClassName")
    return str(named or annotations.get("kubernetes.io/ingress.class", ""))


def is_own(found: Object) -> bool:
    return (found["metadata"].get("labels") or {}).get(MANAGED_BY) == MANAGER
