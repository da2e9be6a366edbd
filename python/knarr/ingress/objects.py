"""Builds Traefik's objects: reads traefik.yaml, and adds the parts that depend on the options."""

import json
from dataclasses import dataclass
from typing import Final

from knarr.files.documents import documents
from knarr.ingress.health import DEFAULT_CLASS
from knarr.ingress.settings import (
    IMAGE,
    MANAGED_BY,
    MANAGER,
    NAME,
    NAMESPACE,
    PREVIOUS_MINOR,
    IngressSettings,
    minor_of,
)
from knarr.kits.objects import Object
from knarr.kits.package_files import package_file
from knarr.kits.system.paths import short_id
from knarr.network.virtual.pool import REQUESTED_ANNOTATION

NODE_ADDRESSES: Final = "knarr.dev/node-addresses"
WITHOUT_ACME: Final = "knarr.dev/without-acme"  # marks the pods in which the plugin answers no ACME challenges
OWN_GATEWAY_CLASS: Final = f"--providers.kubernetesgateway.gatewayclass={NAME}"
OWN_GATEWAY_CLASS_BY_LABEL: Final = f"--providers.kubernetesgateway.labelselector={MANAGED_BY}={MANAGER}"
"""Traefik 3.7 knows only this option, which 3.8 deprecates."""
ENTRY_POINTS: Final = ("web", "websecure")
BODY_PAUSE_MAX: Final = "5m"  # the longest that a client may pause while it sends a request's body
_PRIORITY_MAX: Final = 2**63 - 1001  # the highest priority that Traefik allows for a router


@dataclass(frozen=True, slots=True)
class Scope:
    """What Traefik may take without harming another program."""

    is_default_class: bool = True
    uses_node_addresses: bool = True
    serves_all_gateway_classes: bool = True  # all classes that name Traefik as their controller


def base_objects() -> list[Object]:
    found: list[Object] = list(documents(package_file("ingress/traefik.yaml").read_bytes()))
    for each in found:
        each["metadata"].setdefault("labels", {})[MANAGED_BY] = MANAGER
    return found


def traefik_objects(settings: IngressSettings, scope: Scope, thumbprint: str) -> list[Object]:
    """Traefik's objects. thumbprint: the thumbprint of the ACME account's key; empty if ACME is off."""
    found = [each for each in base_objects() if settings.gateway_api or each["kind"] != "GatewayClass"]
    by_kind = {each["kind"]: each for each in found if each["metadata"]["name"] == NAME}
    if scope.is_default_class:
        by_kind["IngressClass"]["metadata"]["annotations"] = {DEFAULT_CLASS: "true"}
    if scope.uses_node_addresses:
        by_kind["Service"]["metadata"]["annotations"] = {NODE_ADDRESSES: "true"}
    if settings.addresses:
        by_kind["Service"]["spec"]["loadBalancerIP"] = settings.addresses[0]
    if len(settings.addresses) > 1:
        by_kind["Service"]["metadata"].setdefault("annotations", {})[REQUESTED_ANNOTATION] = settings.address
    template = by_kind["DaemonSet"]["spec"]["template"]
    (container,) = template["spec"]["containers"]
    container["image"] = settings.image or IMAGE
    container["args"] += _provider_arguments(settings, scope) + _proxy_arguments(settings)
    # The user's arguments go last, because the last value of an option wins.
    # Escape `$`, or the node would replace $(NAME) with a variable's value.
    container["args"] += [each.replace("$", "$$") for each in settings.traefik_args]
    by_kind["ConfigMap"]["data"]["acme.yaml"] = json.dumps(_plugin_configuration(thumbprint), indent=1)
    if settings.node_selector:
        template["spec"]["nodeSelector"] = settings.node_selector
    # Traefik reads its files only once. Their hash goes in the pod template, so that a change replaces the pods.
    files = json.dumps([each["data"] for each in found if each["kind"] == "ConfigMap"])
    template["metadata"]["annotations"] = {"knarr.dev/files": short_id(files)}
    if not thumbprint:
        template["metadata"]["annotations"][WITHOUT_ACME] = "true"
    return found


def _provider_arguments(settings: IngressSettings, scope: Scope) -> list[str]:
    options = [f"kubernetesingress.ingressendpoint.publishedservice={NAMESPACE}/{NAME}"]
    if not scope.is_default_class:  # Without this option, Traefik also serves Ingresses that have no class.
        options.append(f"kubernetesingress.ingressclass={NAME}")
    if settings.gateway_api:
        options += [
            f"kubernetesgateway.statusaddress.service.namespace={NAMESPACE}",
            f"kubernetesgateway.statusaddress.service.name={NAME}",
        ]
    arguments = [f"--providers.{each}" for each in options]
    if settings.gateway_api and not scope.serves_all_gateway_classes:
        minor = minor_of(settings.image or IMAGE) or PREVIOUS_MINOR
        arguments.append(OWN_GATEWAY_CLASS if minor > PREVIOUS_MINOR else OWN_GATEWAY_CLASS_BY_LABEL)
    return arguments


def _proxy_arguments(settings: IngressSettings) -> list[str]:
    trusted = {"forwardedheaders": settings.trusted_proxies, "proxyprotocol": settings.proxy_protocol}
    return [
        f"--entrypoints.{entry_point}.{option}.trustedips={','.join(networks)}"
        for entry_point in ENTRY_POINTS
        for option, networks in trusted.items()
        if networks
    ]


def _plugin_configuration(thumbprint: str) -> Object:
    """Traefik's configuration for the plugin that answers ACME challenges.

    The plugin runs before every route, so a challenge needs its own router only where no other router matches.
    """
    middlewares = {"challenge": {"plugin": {"challenge": {"thumbprint": thumbprint, "pause": BODY_PAUSE_MAX}}}}
    if not thumbprint:
        return {"http": {"middlewares": middlewares}}
    router = {"rule": "PathRegexp(`^/[.]well-known/acme-challenge/[-_A-Za-z0-9]+$`)", "service": "noop@internal"}
    routers = {
        # A pod of release 0.4 may restart during an update, and read this file. Its entry point does not run the
        # plugin, so this router names the middleware too.
        "challenge": router | {"entryPoints": ["web"], "priority": _PRIORITY_MAX, "middlewares": ["challenge"]},
        # Use the lowest priority, so that a Gateway's router wins. A connection to a Gateway uses that Gateway's TLS
        # options, so any other router would answer with 421.
        "secure-challenge": router | {"entryPoints": ["websecure"], "priority": 1},
    }
    return {"http": {"middlewares": middlewares, "routers": routers}}
