"""Checks that an image has a workload's new command, before the release stops the workload's only pod.

A short-lived pod looks the command up with the image's shell. It runs nothing of the user's, and gets no volume,
label, Secret or token.
"""

import posixpath
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Event
from typing import Final

from knarr.client.errors import ApiError, ConnectionFailed
from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.client.wire import finish
from knarr.conventions.faults import ObjectRef, ref_of
from knarr.kits.objects import Object, at, condition, is_ready, name_of, namespace_of, uid_of
from knarr.planning.writes import Write
from knarr.releasing.images import AT_ONCE, ImageFinder
from knarr.releasing.problems import Problem
from knarr.releasing.rollouts import container_statuses, read_rollout
from knarr.releasing.server_checks import NotRead
from knarr.releasing.writes import pod_spec_of, ref_of_write

_NOT_FOUND: Final = 42
_SCRIPT: Final = f'command -v "$0" >/dev/null || {{ echo "$PWD:$PATH" >/dev/termination-log; exit {_NOT_FOUND}; }}'
_LIFETIME_SECONDS: Final = 3600  # This ends a trial pod that a killed command has left behind.
_POLL_SECONDS: Final = 0.1
_POD_FIELDS: Final = (
    "imagePullSecrets",
    "nodeName",
    "nodeSelector",
    "runtimeClassName",
    "schedulerName",
    "securityContext",
    "serviceAccountName",
    "tolerations",
)
_CONTAINER_FIELDS: Final = ("name", "image", "imagePullPolicy", "securityContext", "workingDir")


def try_commands(
    http: HttpClient, writes: Sequence[Write], deadline: float, stop: Event
) -> tuple[list[Problem], list[tuple[ObjectRef, str]]]:
    """The workloads whose image lacks their command, and those whose trial could not run, with the reason.

    An image without a shell is in neither list, because no user could try it.
    deadline: a value of time.monotonic(). Raises ConnectionFailed.
    """
    with ThreadPoolExecutor(AT_ONCE) as pool:
        trials = [pool.submit(_try_workload, http, each, deadline, stop) for each in writes]
    problems: list[Problem] = []
    refusals = []
    for write, trial in zip(writes, trials, strict=True):
        try:
            problems += trial.result()
        except ConnectionFailed:
            raise
        except ApiError as error:
            refusals.append((ref_of_write(write), error.message))
        except NotRead as error:
            refusals.append((ref_of_write(write), str(error)))
    return problems, refusals


def _try_workload(http: HttpClient, write: Write, deadline: float, stop: Event) -> list[Problem]:
    assert write.before is not None
    assert write.after is not None
    workload = write.after
    programs = _new_programs(http, write.before, workload)
    rollout = read_rollout(http, ref_of(workload)) if programs else None
    running = next(filter(is_ready, (*rollout.new_pods, *rollout.old_pods)), None) if rollout else None
    if running is None or any(each.get("containerID", "").startswith("hollow") for each in container_statuses(running)):
        return []  # No check is needed, because the release would stop no working pod.
    ends = _run(http, _trial_pod(workload, programs, running["spec"]["nodeName"]), deadline, stop)
    problems = []
    for container in _containers(workload):
        program, ended = programs.get(container["name"], ""), ends.get(container["name"], {})
        if ended.get("exitCode") == _NOT_FOUND and not _may_be_mounted(container, program, ended.get("message", "")):
            text = f"the image {container['image']} of {name_of(workload)} has no command {program}"
            problems.append(Problem(workload, text, "correct the command"))
    return problems


def _containers(workload: Object) -> list[Object]:
    spec = pod_spec_of(workload)
    return [*(spec.get("initContainers") or ()), *spec["containers"]]


def _new_programs(http: HttpClient, before: Object, after: Object) -> dict[str, str]:
    """The command of each container, by name. Skips a container if the old version ran the same image and command."""

    def image_and_program(container: Object) -> tuple[str, list[str]]:
        return container.get("image", ""), (container.get("command") or container.get("args") or [])[:1]

    proven = list(map(image_and_program, _containers(before)))
    changed = [
        each for each in _containers(after) if image_and_program(each)[1] and image_and_program(each) not in proven
    ]
    needs_entrypoints = any(not each.get("command") for each in changed)
    images = ImageFinder(http, after).find(looks_only=True) if needs_entrypoints else {}
    programs = {}
    for each in changed:
        config = images[each["name"]].config if each["name"] in images else None
        if each.get("command") or (config and not config.entrypoint):
            programs[each["name"]] = image_and_program(each)[1][0]
    return {name: program for name, program in programs.items() if "$(" not in program}


def _trial_pod(workload: Object, programs: dict[str, str], node: str) -> Object:
    """The trial pod. It prefers the node that has the image, and does not name it, because a tenant's pod may not."""
    spec = pod_spec_of(workload)
    on_node = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    preference = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": on_node}]}
    containers = [
        {key: each[key] for key in _CONTAINER_FIELDS if key in each}
        | {
            "command": ["/bin/sh", "-c", _SCRIPT, programs[each["name"]]],
            "env": [variable for variable in each.get("env") or () if variable["name"] == "PATH"],
        }
        for each in _containers(workload)
        if each["name"] in programs
    ]
    owner = {key: workload[key] for key in ("apiVersion", "kind")} | {
        "name": name_of(workload),
        "uid": uid_of(workload),
    }
    return {
        "metadata": {"generateName": "knarr-trial-", "namespace": namespace_of(workload), "ownerReferences": [owner]},
        "spec": {key: spec[key] for key in _POD_FIELDS if key in spec}
        | {
            "containers": containers,
            "affinity": {"nodeAffinity": (at(spec, "affinity", "nodeAffinity") or {}) | preference},
            "restartPolicy": "Never",
            "activeDeadlineSeconds": _LIFETIME_SECONDS,
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
        },
    }


def _run(http: HttpClient, wanted: Object, deadline: float, stop: Event) -> dict[str, Object]:
    """Run the trial pod. Returns the `terminated` state of each container that has ended. Raises NotRead."""
    namespace = namespace_of(wanted)
    name = name_of(finish(http.create(PODS, wanted, namespace)))
    try:
        while True:
            pod = finish(http._patient().get(PODS, name, namespace))
            statuses = container_statuses(pod)
            ends = {each["name"]: ended for each in statuses if (ended := at(each, "state", "terminated"))}
            is_stuck = any(at(each, "state", "waiting", "message") for each in statuses)
            if len(ends) == len(wanted["spec"]["containers"]) or is_stuck or stop.wait(_POLL_SECONDS):
                return ends
            if at(pod, "status", "phase") == "Failed":
                raise NotRead(at(pod, "status", "message") or "the trial pod has failed")
            if (scheduled := condition(pod, "PodScheduled")).get("reason") == "Unschedulable":
                raise NotRead(f"no node takes the trial pod: {scheduled.get('message', '')}")
            if time.monotonic() > deadline:
                raise NotRead("the trial pod did not end in time")
    finally:
        with suppress(ApiError):
            finish(http.delete(PODS, name, namespace))


def _may_be_mounted(container: Object, program: str, report: str) -> bool:
    """Whether the real pod might find the program through a volume or a variable that the trial pod lacked.

    report: the trial container's `PWD:PATH`.
    """
    directory, *search_path = report.strip().split(":")
    if "/" not in program and (container.get("envFrom") or not search_path):
        return True
    places = [posixpath.join(directory, each, program) for each in ([""] if "/" in program else search_path)]
    mounts = [each["mountPath"].rstrip("/") + "/" for each in container.get("volumeMounts") or ()]
    return any((posixpath.normpath(place) + "/").startswith(mount) for place in places for mount in mounts)
