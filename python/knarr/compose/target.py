"""Reads from the cluster the facts that a conversion depends on."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.client import resources
from knarr.client.errors import Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.cluster.config import load as load_config
from knarr.cluster.config import saved_settings
from knarr.cluster.refusal import Refusal
from knarr.compose.placement.constraints import HOSTNAME
from knarr.compose.reader import Project
from knarr.compose.service import IngressClass, Target
from knarr.ingress.settings import is_own
from knarr.kits.objects import name_of

BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
_DEFAULT_CLASS: Final = "ingressclass.kubernetes.io/is-default-class"


def data_directory(kubeconfigs: Sequence[Path]) -> str | None:
    """This host's data directory, if one of these files is its admin.conf; None for the default directory."""
    directories = (str(each.absolute().parent) for each in kubeconfigs if each.name == "admin.conf")
    return next(filter(saved_settings, directories), None)


def examine(client: HttpClient, project: Project, data_dir: str | None) -> Target:
    """Ask the cluster for the facts that the conversion of a project needs. Raises ApiError."""
    configs = (project.config, project.every_profile or {})  # Only `project.config` has the mounts of `run -v`.
    services = [each for config in configs for each in (config.get("services") or {}).values()]
    has_binds = any(volume["type"] == "bind" for each in services for volume in each.get("volumes") or ())
    has_local_ports = any(port.get("host_ip") for each in services for port in each.get("ports") or ())
    node = _this_node(client, data_dir) if has_binds or has_local_ports else ""
    return Target(is_known=True, node=node, ingress=_ingress_class(client), has_ipv6=_has_ipv6(client))


def _has_ipv6(client: HttpClient) -> bool | None:
    try:
        ranges = finish(client.list(resources.SERVICE_CIDRS))["items"]
    except Forbidden, NotFound:  # Not knowing is safe: a cluster without IPv6 refuses IPv6 Services.
        return None
    return any(":" in cidr for each in ranges for cidr in each["spec"]["cidrs"])


def _this_node(client: HttpClient, data_dir: str | None) -> str:
    try:
        boot_id = BOOT_ID.read_text().strip()
        nodes = finish(client.list(resources.NODES))["items"]
    except OSError, Forbidden:
        return ""
    here = [each for each in nodes if ((each.get("status") or {}).get("nodeInfo") or {}).get("bootID") == boot_id]
    if len(here) > 1:  # Several nodes share this kernel.
        with suppress(Refusal):
            name = load_config(data_dir).node_name
            here = [each for each in here if name_of(each) == name]
    return str((here[0]["metadata"].get("labels") or {}).get(HOSTNAME, "")) if len(here) == 1 else ""


def _ingress_class(client: HttpClient) -> IngressClass | None:
    try:
        classes = finish(client.list(resources.INGRESS_CLASSES))["items"]
    except Forbidden:  # A tenant gets the default class.
        return IngressClass("", is_built_in="knarr" in finish(client.call("GET", "/version"))["gitVersion"])
    defaults = [each for each in classes if (each["metadata"].get("annotations") or {}).get(_DEFAULT_CLASS) == "true"]
    chosen = next(iter([*filter(is_own, classes), *defaults]), None)
    return None if chosen is None else IngressClass(name_of(chosen), is_built_in=is_own(chosen))
