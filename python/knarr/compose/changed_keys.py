"""Tells from two versions of a service's objects which keys of the Compose file have changed. Pure."""

import re
from collections.abc import Sequence
from typing import Final

from knarr.client.field_diff import FieldChange, field_changes
from knarr.compose.stored import WORKLOADS
from knarr.kits.objects import Object, name_of

#: The tag that a plan gives an image that is yet to be built.
UNBUILT_TAG: Final = "to-be-built"
_PREFIXES: Final = re.compile(r"^spec\.(template\.(spec\.(containers\[[^]]*\]\.)?)?)?")
#: The Compose key for each field of a workload. The first pattern that matches the start of the field's path counts.
_KEYS: Final = (
    (r"imagePullPolicy", "pull_policy"),
    (r"command", "entrypoint"),
    (r"args", "command"),
    (r"env\b|envFrom", "environment"),
    (r"workingDir", "working_dir"),
    (r"stdin", "stdin_open"),
    (r"tty", "tty"),
    (r"readinessProbe", "healthcheck"),
    (r"lifecycle\.postStart", "post_start"),
    (r"resources", "deploy.resources"),
    (r"replicas|completions", "scale"),
    (r"volumes\[secrets\]", "secrets"),
    (r"volumes\[configs\]", "configs or mounted files"),
    (r"volumes\[(\d+-)?tmpfs", "tmpfs"),
    (r"volumes", "volumes"),
    (r"securityContext\.runAs|.*knarr\.dev/user", "user"),
    (r"securityContext\.capabilities\.add", "cap_add"),
    (r"securityContext\.capabilities\.drop", "cap_drop"),
    (r"securityContext\.privileged", "privileged"),
    (r"securityContext\.readOnly", "read_only"),
    (r"securityContext\.supplementalGroups", "group_add"),
    (r"securityContext\.sysctls", "sysctls"),
    (r"securityContext", "security_opt"),
    (r"hostNetwork", "network_mode"),
    (r"hostname", "hostname"),
    (r"hostAliases", "extra_hosts"),
    (r"hostPID", "pid"),
    (r"hostIPC", "ipc"),
    (r"dnsConfig\.searches", "dns_search"),
    (r"dnsConfig", "dns_opt"),
    (r"shareProcessNamespace", "init"),
    (r"runtimeClassName", "runtime"),
    (r"nodeSelector.*/arch", "platform"),
    (r"affinity\.nodeAffinity", "deploy.placement"),
    (r"restartPolicy|backoffLimit", "restart"),
    (r"metadata\.labels.*network", "networks"),
    (r"metadata\.annotations.*depends-on", "depends_on"),
    (r"metadata\.annotations(?!.*(knarr\.dev|kubernetes\.io))", "labels"),
)
#: Like `_KEYS`, but other keys change these fields too. So these entries count only if no other changed key is found.
_SIDE_EFFECTS: Final = (
    (r"ports", "ports"),
    (r"volumeMounts|.*knarr\.dev/(mounted|volume|fill)|affinity|nodeSelector", "volumes"),
    (r"strategy|minReadySeconds|progressDeadline|.*knarr\.dev/rollback", "deploy.update_config"),
    (r"lifecycle\.preStop\.exec", "pre_stop or stop_signal"),
    (r"terminationGrace", "stop_grace_period"),
    (r".*restartedAt", "restarts with a service in depends_on"),
)


def changed_keys(before: Sequence[Object], after: Sequence[Object]) -> list[str]:
    """The Compose keys that have changed.

    `before` and `after` are one service's workload and routes. Values are shown only for `image` and `scale`, because
    those are never secret.
    """
    old = _index_objects(before)
    new = _index_objects(after)
    keys: list[str] = []
    side_effects: list[str] = []
    for role in old | new:
        changes = field_changes(old.get(role), new.get(role))
        if role == "workload" and role in old and role in new:
            if old[role]["kind"] != new[role]["kind"]:
                return ["restart"]
            keys += [_key_of(each, _KEYS) for each in changes]
            side_effects += [_key_of(each, _SIDE_EFFECTS) for each in changes]
        elif changes and role.startswith("NetworkPolicy"):
            side_effects.append("networks")
        elif changes:
            keys.append(_key_of_route(new.get(role) or old[role]))
    return list(dict.fromkeys(filter(None, keys if any(keys) else side_effects)))


def _index_objects(items: Sequence[Object]) -> dict[str, Object]:
    ordered = sorted(items, key=lambda each: each["kind"] not in WORKLOADS)
    return {"workload" if each["kind"] in WORKLOADS else f"{each['kind']} {name_of(each)}": each for each in ordered}


def _key_of(change: FieldChange, keys: Sequence[tuple[str, str]]) -> str:
    path = _PREFIXES.sub("", change.path)
    if path == "image":
        return "build" if change.new.endswith(f":{UNBUILT_TAG}") else f"image ({change.old} -> {change.new})"
    if path == "replicas":
        return f"scale ({change.old} -> {change.new})"
    if variable := re.match(r"env\[([^]]*)\]", path):
        return f"environment.{variable[1]}"
    return next((key for pattern, key in keys if re.match(pattern, path)), "")


def _key_of_route(route: Object) -> str:
    if route["spec"].get("clusterIP") == "None":
        return f"the name {name_of(route)}"
    return "ports" if route["spec"].get("type") in ("LoadBalancer", "NodePort") else "x-knarr"
