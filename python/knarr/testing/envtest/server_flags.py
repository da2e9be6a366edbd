"""Turns kube-apiserver's flags into `Options`. All functions raise Refusal for a value that knarr cannot obey."""

import dataclasses
import ipaddress
import json
import os
from typing import Any, Final

from knarr.admission import BUILT_IN, all_plugins, optional_plugins
from knarr.api import all_kinds
from knarr.apiserver.options import NODE_PORTS, Options
from knarr.apiserver.routes.metrics import GROUP as METRICS_GROUP
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.dual_stack import parse_service_range
from knarr.conventions.ipv6 import Ipv6Ranges
from knarr.kits.package_files import package_file
from knarr.settings.declarations import Settings
from knarr.testing.envtest.flags import Flags, unsupported
lazy from knarr.cluster.settings import admission, audit, authentication, security
lazy from knarr.cluster.settings.host_config import Config
lazy from knarr.settings.setting import settings_of

LOOPBACK: Final = "127.0.0.1"
SERVICE_RANGE: Final = "10.0.0.0/24"
_FIXED: Final[dict[str, bool | str]] = {
    "allow-privileged": True,
    "enable-priority-and-fairness": True,
    "insecure-port": "0",
    "logtostderr": True,
    "profiling": False,
}
# The admission plugins of Kubernetes that knarr lacks. A flag may disable them, which changes nothing.
_ABSENT_PLUGINS: Final = (
    "AlwaysAdmit AlwaysDeny AlwaysPullImages EventRateLimit ExtendedResourceToleration ImagePolicyWebhook "
    "LimitPodHardAntiAffinityTopology NamespaceAutoProvision NamespaceExists OwnerReferencesPermissionEnforcement "
    "PodNodeSelector PodTolerationRestriction"
)
# knarr's own settings with these prefixes have the names and meanings of kube-apiserver's flags.
_SECURITY_PREFIXES: Final = ("admission-control-config-file", "audit-", "authentication-config", "oidc-")


def read_options(flags: Flags, bind_address: str) -> Options:
    """Read the server's options from the flags. The directories are left empty."""
    for name, value in _FIXED.items():
        flags.accept_only(name, value)
    flags.text("insecure-bind-address")  # Accept and ignore the flag, because the insecure port is closed.
    if (modes := flags.items("authorization-mode")) and set(modes) - {"Node"} != {"RBAC"}:
        raise unsupported(f"authorization-mode={','.join(modes)}", "it must be RBAC or Node,RBAC")
    _check_feature_gates(flags)
    _check_runtime_config(flags)
    enabled, disabled = _read_plugins(flags)
    advertised = read_address(flags, "advertise-address", bind_address)
    service_range, ipv6 = _read_service_ranges(flags)
    options = Options(
        "",
        "",
        LOOPBACK if ipaddress.ip_address(advertised).is_unspecified else advertised,
        flags.number("secure-port", 6443, range(1, 65536)),
        service_range,
        ipv6=ipv6,
        node_ports=_read_node_ports(flags),
        admission={name: {} for name in enabled},
        disabled_plugins=disabled,
        issuers=flags.items("service-account-issuer"),
        audiences=flags.items("api-audiences"),
        host_settings=Settings(service_account_jwks_uri=flags.text("service-account-jwks-uri")),
    )
    has_security = any(name.startswith(_SECURITY_PREFIXES) for name in flags.unread)
    return _add_security(options, flags) if has_security else options


def read_address(flags: Flags, name: str, default: str = LOOPBACK) -> str:
    text = flags.text(name, default)
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        raise Refusal(f"--{name} must be an IP address, not {text!r}") from None


def _read_service_ranges(flags: Flags) -> tuple[str, Ipv6Ranges | None]:
    text = flags.text("service-cluster-ip-range", SERVICE_RANGE)
    reason = "it must be an IPv4 range from /12 to /28, which an IPv6 range from /64 to /124 may follow"
    refusal = unsupported(f"service-cluster-ip-range={text}", reason)
    first, comma, second = text.partition(",")
    try:
        ipv4 = ipaddress.IPv4Network(first, strict=False)
        ipv6 = ipaddress.IPv6Network(second, strict=False) if comma else None
    except ValueError:
        raise refusal from None
    if not 12 <= ipv4.prefixlen <= 28:
        raise refusal
    if ipv6 is None:
        return str(ipv4), None
    return str(ipv4), Ipv6Ranges(services=(parse_service_range("--service-cluster-ip-range", str(ipv6)),))


def _read_node_ports(flags: Flags) -> tuple[int, int]:
    if not (text := flags.text("service-node-port-range")):
        return NODE_PORTS
    first, _, last = text.partition("-")
    if not (first.isdecimal() and last.isdecimal() and 0 < int(first) <= int(last) <= 65535):
        raise unsupported(f"service-node-port-range={text}", "it must be a range such as 30000-32767")
    return int(first), int(last)


def _read_plugins(flags: Flags) -> tuple[list[str], list[str]]:
    enabled, disabled = flags.items("enable-admission-plugins"), flags.items("disable-admission-plugins")
    switchable = {plugin.name for plugin in (*all_plugins(), *optional_plugins())}
    for name in enabled:
        if name in disabled:
            raise Refusal(f"{name} is in both --enable-admission-plugins and --disable-admission-plugins")
        if name not in (*switchable, *BUILT_IN, "AlwaysAdmit"):
            raise unsupported(f"enable-admission-plugins={name}")
    for name in disabled:
        if name not in (*switchable, *_ABSENT_PLUGINS.split()):
            raise unsupported(f"disable-admission-plugins={name}", "it always runs" if name in BUILT_IN else "")
    disabled = [plugin.name for plugin in all_plugins() if plugin.name in disabled]
    return enabled, disabled if "NodeRestriction" in enabled else [*disabled, "NodeRestriction"]


def _check_feature_gates(flags: Flags) -> None:
    if not (wanted := flags.switches("feature-gates")):
        return
    states = json.loads(package_file("testing/envtest/feature_gates.json").read_bytes()) | {"AllAlpha": "off"}
    for name, is_on in wanted.items():
        if (state := states.get(name, "unknown")) != ("on" if is_on else "off"):
            reason = f"this gate is {state} in knarr; see docs/reference/feature-gates.md"
            raise unsupported(f"feature-gates={name}={str(is_on).lower()}", reason)


def _check_runtime_config(flags: Flags) -> None:
    served = {"v1", "api/ga"}
    for kind in (each for each in all_kinds() if each.group != METRICS_GROUP):
        version = f"{kind.group or 'api'}/{kind.version}"
        served |= {version, f"{version}/{kind.plural}"}
    for name, is_on in flags.switches("runtime-config").items():
        if name == "api/all" or is_on != (name in served):
            raise unsupported(f"runtime-config={name}={str(is_on).lower()}", "knarr serves exactly the default APIs")


def _add_security(options: Options, flags: Flags) -> Options:
    fields: dict[str, Any] = {"enable_admission_plugins": tuple(options.admission)}
    for each in settings_of(Config):
        if each.key.startswith(_SECURITY_PREFIXES) and each.key in flags.unread:
            if each.type == "list":
                fields[each.field] = tuple(flags.items(each.key))
            elif isinstance(each.default, int):
                fields[each.field] = flags.number(each.key, each.default)
            elif text := flags.text(each.key):
                fields[each.field] = os.path.abspath(text) if each.type == "path" else text
    flags.accept_only("audit-log-format", "json")
    config = Config(os.devnull, "none", options.address, options.port, **fields)
    authentication.check(config)
    audit.check(config)
    audit.check_log_path(config, None)
    contents = security.saved_file_contents(config)
    return dataclasses.replace(
        options,
        audit=audit.options(config),
        login=authentication.login_options(config, contents),
        admission=admission.plugin_settings(config, contents),
    )
