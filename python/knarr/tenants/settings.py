"""The options of `knarr tenant`. They are kept in annotations of the Namespace, which the tenant cannot write."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, fields, replace
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.conventions.tenants import TENANT_OPTIONS
from knarr.ingress.settings import NAMESPACE as INGRESS_NAMESPACE
from knarr.kits.objects import Object
from knarr.kits.text.quantity import quantity
from knarr.settings.parsing import DNS_1123_SUBDOMAIN
from knarr.settings.setting import split_items

NAME: Final = "knarr-tenant"  # the name of the objects in the namespace, and of their field manager
HOSTS: Final = "knarr.dev/hosts"  # The server enforces this annotation.
OPTIONS: Final = TENANT_OPTIONS  # the annotation with the other options
POD_SECURITY: Final = "pod-security.kubernetes.io/"
LEVELS: Final = ("baseline", "restricted")
_QUANTITIES_MIN: Final = {"cpu": "100m", "memory": "128Mi", "ephemeral_storage": "128Mi", "storage": "0"}
_LISTS: Final = {"users": "--user", "groups": "--group", "hosts": "--host", "reach": "--reach"}
ALL_NAMESPACES: Final = "*"
_HOST_LENGTH_MAX, _LABEL_LENGTH_MAX = 253, 63


@dataclass(frozen=True, slots=True)
class Tenant:
    """A namespace and what it is granted."""

    namespace: str
    users: Sequence[str] = ()
    groups: Sequence[str] = ()
    hosts: Sequence[str] = ()
    cpu: str = "2"
    memory: str = "4Gi"
    ephemeral_storage: str = "10Gi"
    storage: str = "10Gi"
    local_volumes: bool = False
    pods: int = 25
    ports: int = 0
    pod_security: str = "baseline"
    reach: Sequence[str] = ()  # the other namespaces whose pods the tenant's pods may connect to

    @classmethod
    def of(cls, namespace: Object) -> Tenant:
        """The options that a Namespace has recorded, or else the defaults. Raises Refusal if they are damaged."""
        metadata = namespace["metadata"]
        tenant = cls(metadata["name"], hosts=granted_hosts(namespace))
        try:
            stored = dict(json.loads((metadata.get("annotations") or {}).get(OPTIONS, "{}")))
            known = {name: stored[name] for name in _stored_names() if name in stored}
            tenant = replace(tenant, **parse_changes(_checked_types(known, tenant)))
        except ValueError, TypeError, Refusal:
            hint = f"run `knarr annotate namespace {tenant.namespace} {OPTIONS}-`, and give all options again"
            raise Refusal(f"the annotation {OPTIONS} of the namespace {tenant.namespace} is damaged", hint) from None
        is_restricted = (metadata.get("labels") or {}).get(f"{POD_SECURITY}enforce") == "restricted"
        return replace(tenant, pod_security="restricted") if is_restricted else tenant

    def annotations(self) -> dict[str, str]:
        options = asdict(self)
        return {HOSTS: ",".join(self.hosts), OPTIONS: json.dumps({name: options[name] for name in _stored_names()})}


def _stored_names() -> list[str]:
    return [each.name for each in fields(Tenant) if each.name not in ("namespace", "hosts")]


def _checked_types(stored: dict[str, Any], defaults: Tenant) -> dict[str, Any]:
    for name, value in stored.items():
        if type(value) is not (list if name in _LISTS else type(getattr(defaults, name))):
            raise TypeError(name)
    if stored.get("pod_security", LEVELS[0]) not in LEVELS:
        raise ValueError("pod_security")
    return stored


def granted_hosts(namespace: Object) -> list[str]:
    return split_items((namespace["metadata"].get("annotations") or {}).get(HOSTS, "").lower())


def _check_name(name: str, prefix: str = "") -> None:
    if len(name) > _LABEL_LENGTH_MAX or "." in name or not DNS_1123_SUBDOMAIN.fullmatch(name):
        hint = "use up to 63 lowercase letters, digits and dashes"
        raise Refusal(f"{prefix}{name!r} is not the name of a namespace", hint)


def check_namespace(name: str) -> None:
    _check_name(name)
    if name in ("svc", "pod"):
        raise Refusal(
            f"a tenant {name} could hide other namespaces' DNS names, which end in .{name}", "choose another name"
        )
    if name.startswith("kube-") or name in ("default", INGRESS_NAMESPACE):
        raise Refusal(f"the namespace {name} holds objects of the cluster itself", "choose another name")


def parse_changes(flags: Mapping[str, Any]) -> dict[str, Any]:
    """The fields of a Tenant that these flags set. Raises Refusal."""
    changes = {name: value for name, value in flags.items() if value is not None and value != ()}
    for name in changes.keys() & _LISTS.keys():
        changes[name] = _parse_list(_LISTS[name], changes[name])
    if "hosts" in changes:
        changes["hosts"] = sorted({_parse_host(host) for each in changes["hosts"] for host in each.split(",")})
    for name in changes.get("reach", ()):
        if name != ALL_NAMESPACES:
            _check_name(name, "--reach ")
    for name in changes.keys() & _QUANTITIES_MIN.keys():
        _check_quantity(name, changes[name])
    return changes


def _parse_list(flag: str, values: Sequence[str]) -> list[str]:
    if list(values) == ["none"]:
        return []
    if "none" in values:
        raise Refusal(f"{flag} none contradicts the other values of {flag}")
    if not all(map(str.strip, values)):
        raise Refusal(f"{flag} is empty", f"to remove all, use {flag} none")
    return sorted(set(values))


def _parse_host(text: str) -> str:
    host = text.strip().lower()
    domain = host.removeprefix("*.")
    is_too_long = len(host) > _HOST_LENGTH_MAX or max(map(len, domain.split("."))) > _LABEL_LENGTH_MAX
    if is_too_long or "." not in host or not DNS_1123_SUBDOMAIN.fullmatch(domain) or re.search(r"\.\d+$", host):
        raise Refusal(f"--host {text!r} is not a host name", "write it like shop.example.com or '*.example.com'")
    return host


def _check_quantity(name: str, text: str) -> None:
    least = _QUANTITIES_MIN[name]
    try:
        is_valid = quantity(text) >= quantity(least)
    except ValueError:
        is_valid = False
    if not is_valid:
        flag = f"--{name.replace('_', '-')}"
        example = getattr(Tenant(""), name)
        raise Refusal(f"{flag} {text!r} is not a quantity of at least {least}", f"write it like {flag} {example}")
