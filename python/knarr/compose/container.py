"""The container of a service: its command, health check, hooks and resources."""

import math
import re
from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Final

from knarr import values
from knarr.compose.builds import image_name
from knarr.compose.image_records import RECORD
from knarr.compose.keys import Keys
from knarr.compose.names import without_empty
from knarr.compose.service import Service
from knarr.compose.variables import Variables, escape
from knarr.kits.objects import Object

SHELL: Final = ("/bin/sh", "-c")
PULL_POLICIES: Final = {
    "always": "Always",
    "build": "IfNotPresent",
    "if_not_present": "IfNotPresent",
    "missing": "IfNotPresent",
    "never": "Never",
}


def seconds(duration: str) -> int:
    return math.ceil(values.duration_seconds(duration))


def binary_quantity(count: str | int) -> str:
    """Format a byte count with the largest unit (Gi, Mi or Ki) that divides the count evenly."""
    for unit, shift in (("Gi", 30), ("Mi", 20), ("Ki", 10)):
        if int(count) % (1 << shift) == 0:
            return f"{int(count) >> shift}{unit}"
    return str(count)


def command_fields(service: Service, variables: Variables) -> Object:
    keys = service.keys
    command = variables.arguments("entrypoint")
    arguments = variables.arguments("command")
    if keys.get("entrypoint") == []:  # This removes the image's entry point.
        if not arguments:
            keys.refuse("entrypoint", "is empty, and there is no `command`", "add the command")
        command, arguments = arguments, []
    if keys.get("command") == [] and not command:
        keys.warn("command", "is empty, so the image's own command runs; set `entrypoint` to replace that")
    return without_empty(
        command=command,
        args=arguments,
        workingDir=keys.get("working_dir"),
        stdin=keys.get("stdin_open"),
        tty=keys.get("tty"),
    )


def image_fields(service: Service) -> Object:
    keys = service.keys
    name = image_name(service)
    policy = keys.get("pull_policy", "missing")
    if policy not in PULL_POLICIES:
        keys.refuse("pull_policy", f"{policy} is not supported", "use `always` or `missing`")
    if not service.context.target.is_known:
        text = "no image is read, so the manifests lack its digest, a claim for each VOLUME, and its HEALTHCHECK"
        service.context.top.warn("services", text)
        if policy == "always":
            keys.warn("pull_policy", "the image is pulled when a container starts; a newer one alone restarts nothing")
    known = service.context.target.images.get(service.title)
    reference = known.reference if known else name
    is_built = keys.values.get("build") or (known and known.name != name)
    # A built or pinned image is pulled only if it is missing, so that a restart needs no registry.
    if is_built or (policy == "always" and reference != name):
        policy = "missing"
    return without_empty(image=reference, imagePullPolicy=PULL_POLICIES.get(policy))


def record_image(service: Service, workload: Object) -> None:
    if known := service.context.target.images.get(service.title):
        workload["metadata"].setdefault("annotations", {})[RECORD] = known.record()


@dataclass(frozen=True, slots=True)
class HealthCheck:
    probe: Object
    seconds_max: int  # from a container's start until Docker would call it unhealthy
    is_stated: bool  # whether the file has the check, rather than only the image


def health_check(service: Service, variables: Variables, *, is_awaited: bool) -> HealthCheck | None:
    """Convert the health check to a readiness probe, not a liveness probe: Docker restarts no unhealthy container.

    Each key that is missing or zero comes from the image. is_awaited: whether a service waits for service_healthy.
    """
    keys = service.keys.section("healthcheck")
    known = service.context.target.images.get(service.title)
    inherited = (known and known.config and known.config.health_check) or {}
    form, *words = keys.get("test") or inherited.get("Test") or [""]
    if keys.get("disable") or form == "NONE" or not words:
        keys.skip_rest()
        _report_missing_test(service, is_awaited, is_disabled=bool(keys.get("disable") or keys.get("test")))
        return None
    if form == "CMD-SHELL":  # Docker ignores the image's SHELL here.
        script = words[0]
        if keys.get("test") and not variables.is_public("healthcheck", script):
            script = f'eval "${variables.store_in_secret("KNARR_HEALTHCHECK", script)}"'
        words = [*SHELL, script]
    elif keys.get("test") and not all(variables.is_public("healthcheck", word) for word in words):
        keys.warn("test", "a variable's value becomes part of the pod; with CMD-SHELL it would stay in a Secret")

    def duration(key: str, image_key: str) -> int:
        return seconds(keys.get(key, "0s")) or math.ceil(max(inherited.get(image_key) or 0, 0) / 1e9)

    period = duration("interval", "Interval") or 30
    timeout = duration("timeout", "Timeout") or 30
    retries = keys.get("retries") or max(inherited.get("Retries") or 0, 0) or 3
    probe = {
        "exec": {"command": [escape(word) for word in words]},
        "periodSeconds": period,
        "timeoutSeconds": timeout,
        "failureThreshold": retries,
    }
    seconds_max = duration("start_period", "StartPeriod") + (retries + 1) * period + timeout
    return HealthCheck(probe, seconds_max, is_stated=bool(keys.values))


def _report_missing_test(service: Service, is_awaited: bool, is_disabled: bool) -> None:
    target = service.context.target
    known = target.images.get(service.title)
    is_read = known is not None and known.config is not None
    if is_awaited and (is_disabled or is_read):
        problem = "is disabled" if is_disabled else "is missing in the file and in the image"
        service.keys.refuse("healthcheck", f"{problem}, and another service waits for service_healthy", "add a `test`")
    elif service.keys.values.get("healthcheck") and not is_disabled and (is_read or not target.is_known):
        where = "the image has no HEALTHCHECK" if is_read else "the image's HEALTHCHECK is not read"
        service.keys.warn("healthcheck", f"has no effect; it has no `test`, and {where}")


def hooks(keys: Keys, variables: Variables) -> Object:
    lifecycle = without_empty(
        postStart=_hook(keys, "post_start", variables), preStop=_hook(keys, "pre_stop", variables)
    )
    signal = str(keys.get("stop_signal", "TERM")).upper().removeprefix("SIG")
    if signal in ("TERM", "15"):
        return lifecycle
    if "preStop" in lifecycle or keys.get("init") or keys.get("pid") or not re.fullmatch(r"[A-Z0-9+]+", signal):
        way = "remove it, and set STOPSIGNAL in the image"
        keys.refuse("stop_signal", "must name a signal, and cannot be combined with `pre_stop`, `init` or `pid`", way)
    keys.warn("stop_signal", f"is sent by {SHELL[0]}; an image without that shell gets its own STOPSIGNAL")
    return lifecycle | {"preStop": {"exec": {"command": [*SHELL, f"kill -{signal} 1; while sleep 1; do :; done"]}}}


def _hook(keys: Keys, key: str, variables: Variables) -> Object | None:
    commands = [each.get("command") for each in keys.items(key)]
    if len(commands) > 1:
        keys.refuse(key, "can have only one command", "put them into a script")
    if not commands:
        return None
    words = commands[0] or ()
    if not variables.has_variables(key) or all(variables.is_public(key, word) for word in words):
        return {"exec": {"command": commands[0]}}
    # Kubernetes expands no variables in a hook, so only a shell can take their values from the Secret.
    names = [variables.store_in_secret(f"KNARR_{key.upper()}_{index}", word) for index, word in enumerate(words)]
    return {"exec": {"command": [*SHELL, " ".join(["exec", *(f'"${name}"' for name in names)])]}}


def resources(keys: Keys) -> Object:
    section = keys.section("deploy").section("resources")
    limits = _amounts(section.section("limits"), keys.get("cpus"), keys.get("mem_limit"))
    requests = _amounts(section.section("reservations"), None, keys.get("mem_reservation"))
    # Requests default to 0, because Docker reserves nothing, while Kubernetes would reserve the whole limit.
    return without_empty(limits=limits, requests=dict.fromkeys(limits, "0") | requests)


def _amounts(keys: Keys, cpus: Any, memory: Any) -> dict[str, str]:
    millicores = math.ceil(Fraction(str(keys.get("cpus") or cpus or 0)) * 1000)
    memory = max(int(keys.get("memory") or memory or 0), 0)
    cpu = f"{millicores}m" if millicores % 1000 else str(millicores // 1000)
    return without_empty(cpu=millicores > 0 and cpu, memory=memory > 0 and binary_quantity(memory))
