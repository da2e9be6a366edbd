"""Moves a running container's files from its image's VOLUME path into the service's new claim for that path.

Release 0.5 gave such a path no claim. The service restarts once, in its present version but with the claim. During
that restart, its node moves the files (agent/volumes/handover.py). The move gets its own entry in the history, so a
rollback of the next release returns to a version that has the data. Each step can be repeated.
"""

import copy
import json
import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from knarr.client import resources
from knarr.client.command_headers import one_command
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import wait_until
from knarr.compose.component import Component
from knarr.compose.convert import Application
from knarr.compose.image_records import recorded_image
from knarr.compose.names import reference_to
from knarr.compose.placement.survey import SELECTED_NODE
from knarr.compose.removal import CLAIM
from knarr.compose.stored import WORKLOADS, Stored, service_of
from knarr.compose.waiting import Show
from knarr.conventions.docker_habits import FILL_VOLUMES, HAND_OVER
from knarr.conventions.rollouts import ROLLBACK_ON_FAILURE
from knarr.conventions.scratch_space import is_scratch_path
from knarr.diagnosis.data_table import mounts_of
from knarr.diagnosis.pod_facts import fetch_facts
from knarr.kits.deadline import Deadline
from knarr.kits.objects import (
    Object,
    annotations_of,
    at,
    controller_uid,
    is_active,
    is_ready,
    name_of,
    namespace_of,
    uid_of,
)
from knarr.releasing.images import ImageFinder

#: An annotation that a claim has until the files have been moved into the claim.
AWAITS_FILES: Final = "knarr.dev/awaits-files"
_READY_SECONDS: Final = 60.0


class Move(NamedTuple):
    """The move of a container's files into claims. `claims` maps each path in the container to its claim."""

    component: Component
    workload: Object
    pod: Object
    claims: dict[str, Object]

    def moved_workload(self) -> Object:
        """The workload as it will be after the move. A plan compares the release with this form."""
        template = _with_claims(copy.deepcopy(self.workload["spec"]["template"]), self)
        return self.workload | {"spec": self.workload["spec"] | {"template": template}}

    def __str__(self) -> str:
        names = ", ".join(map(name_of, self.claims.values()))
        paths = ", ".join(self.claims)
        return f"{self.component.title} restarts once, to move the files of its image's VOLUME {paths} into {names}"


def find_moves(stored: Stored, application: Application, real: HttpClient | None = None) -> list[Move]:
    """Find the image data that must move, without changing anything.

    real: a client of the real cluster, to reach the nodes if `stored` is a plan's copy. Raises Refusal, ApiError.
    """
    http = real or stored.client
    workloads = {service_of(each): each for each in stored.own(*WORKLOADS)}
    pods = [each for each in stored.pods() if is_active(each) and _image_id(each)]
    present = stored.list_of(resources.PERSISTENT_VOLUME_CLAIMS, {})
    in_use = {name_of(each) for each in present if AWAITS_FILES not in annotations_of(each)}
    empty = {name_of(each): each for each in application.claims if name_of(each) not in in_use}
    moves = []
    for component in application.components:
        workload = workloads.get(component.name)
        own = [each for each in pods if service_of(each) == component.name and controller_uid(each)]
        # A task's files are not moved, because they are meant to be deleted when the task ends.
        is_task = component.restarts.is_job and not component.restarts.serves
        if workload is None or not own or is_task:
            continue
        pod = min(own, key=lambda each: (not is_ready(each), each["metadata"]["creationTimestamp"]))
        move = Move(component, workload, pod, {})
        if at(workload, "spec", "replicas") in (None, 1):
            wanted = {
                path: name
                for path, name in _claim_paths(component)
                if name in empty and path not in _mounted_paths(pod)
            }
            paths = _image_volumes(http, move, list(wanted))
            move.claims.update({path: empty.pop(wanted[path]) for path in paths if wanted[path] in empty})
        _refuse_loss(http, move, own)
        if move.claims:
            moves.append(move)
    return moves


def carry_over(stored: Stored, application: Application, show: Show, seconds: float) -> None:
    """Carry out the moves. Raises Refusal, ApiError."""
    for move in find_moves(stored, application):
        show(move.component.title, f"moving {', '.join(move.claims)} into a volume")
        with one_command("knarr compose up (keep an image's VOLUME)", is_separate=True):
            _carry_out_move(stored, move, seconds)


def _mounted_paths(pod: Object) -> Collection[str]:
    return mounts_of(pod["spec"]["containers"][0])


def _declared_volumes(workload: Object) -> Collection[str] | None:
    """The VOLUMEs of a workload's image; None if the image has not been read."""
    known = recorded_image(workload)
    return None if known is None or known.config is None else known.config.volumes


def _stop_command(move: Move) -> str:
    reference = f"{reference_to(move.workload)} -n {namespace_of(move.pod)}"
    return f"knarr delete {reference}" if move.workload["kind"] == "Job" else f"knarr scale {reference} --replicas=0"


def _refuse_loss(http: HttpClient, move: Move, pods: Sequence[Object]) -> None:
    """Refuse a move that would lose data.

    That can happen with several replicas, which cannot share one claim, or if the new image has its VOLUME elsewhere.
    """
    earlier = _declared_volumes(move.workload)
    if _declared_volumes(move.component.workload) is None:
        return
    for pod in pods:
        kept = {*_mounted_paths(pod), *(move.claims if pod is move.pod else ())}
        at_risk = earlier if earlier is not None else _declared_volumes(move.component.workload) or ()
        is_safe = all(path in kept or is_scratch_path(path) for path in at_risk)
        if earlier is not None and is_safe:
            continue
        try:
            facts = finish(fetch_facts(http, pod["spec"]["nodeName"], namespace_of(pod))).get(uid_of(pod))
            why = "it does not know the pod"
        except ApiError as error:
            facts, why = None, error.message
        # If the pod is not ready, its node may be down, and its files could not be moved anyway.
        if facts is None and is_ready(pod) and not is_safe:
            raise Refusal(
                f"{move.component.title} may have data in its image's VOLUME, which is in no volume."
                f" Node {pod['spec']['nodeName']} does not tell: {why}",
                "nothing was changed. Run the command again once the node responds."
                f" To delete those files for good instead, first run `{_stop_command(move)}`",
            )
        for trouble in facts.troubles if facts else ():
            if trouble.state == "data-in-image-volume" and trouble.path not in kept:
                source = f"{name_of(pod)}:{trouble.path}"
                copy_out = shlex.join(["knarr", "cp", "-n", namespace_of(pod), source, name_of(pod)])
                raise Refusal(
                    f"{move.component.title} has written {trouble.detail} to its image's VOLUME {trouble.path}."
                    " That is in no volume, and its new containers would not get it",
                    f"nothing was changed. Copy out what you need, as with `{copy_out}`. Then delete those files for"
                    f" good with `{_stop_command(move)}`, and run the command again",
                )


def _image_id(pod: Object) -> str:
    return next((each.get("imageID") or "" for each in at(pod, "status", "containerStatuses") or ()), "")


def _claim_paths(component: Component) -> Iterator[tuple[str, str]]:
    """The path and the name of each claim that is mounted without a `subPath`."""
    volumes = {each["name"]: each for each in component.template["spec"].get("volumes") or ()}
    for path, mount in mounts_of(component.container).items():
        if (name := at(volumes[mount["name"]], "persistentVolumeClaim", "claimName")) and not mount.get("subPath"):
            yield path, name


def _image_volumes(http: HttpClient, move: Move, paths: Sequence[str]) -> list[str]:
    """The paths that are a VOLUME of the running image. Raises Refusal if the node cannot move their files."""
    if not paths:
        return []
    pod: Object = move.pod | {"kind": "Pod"}
    found = ImageFinder(http, pod, pods=[pod]).find({"image": _image_id(pod)}, looks_only=True)
    image = found[pod["spec"]["containers"][0]["name"]]
    volumes = (
        image.config.volumes
        if image.config
        else _declared_volumes(move.workload) or _declared_volumes(move.component.workload)
    )
    declared = [path for path in paths if path in (volumes or ())]
    if not declared or any(each.state != "unknown" for each in image.reports):
        return declared
    why = image.obstacle or next((each.message for each in image.reports), "it is not ready")
    node = pod["spec"]["nodeName"]
    raise Refusal(
        f"{move.component.title} may have data in its image's VOLUME {', '.join(declared)}, which is in no volume."
        f" Node {node} cannot move it into one: {why}",
        f"nothing was changed. Run the command again once {node} is up and has this release of knarr."
        f" To delete those files for good instead, first run `{_stop_command(move)}`",
    )


def _carry_out_move(stored: Stored, move: Move, seconds: float) -> None:
    annotations = {SELECTED_NODE: move.pod["spec"]["nodeName"], AWAITS_FILES: "true"}
    claims = {}
    for path, claim in move.claims.items():
        wanted = claim | {"metadata": claim["metadata"] | {"annotations": annotations}}
        claims[path] = stored.find(CLAIM, name_of(claim)) or stored.create(wanted)
    request = {"metadata": {"annotations": {HAND_OVER: json.dumps({p: uid_of(each) for p, each in claims.items()})}}}
    finish(stored.client.patch(resources.PODS, name_of(move.pod), request, stored.namespace))
    _replace(stored, move, seconds)

    def successors() -> list[Object]:
        own = (each for each in stored.pods() if service_of(each) == move.component.name)
        return [each for each in own if all(path in _mounted_paths(each) for path in move.claims)]

    def is_available() -> bool:
        status = at(stored.find(move.workload["kind"], name_of(move.workload)), "status") or {}
        return any(map(is_ready, successors())) and bool(status.get("availableReplicas") or status.get("ready"))

    title = move.component.title
    hint = f"its files wait on node {move.pod['spec']['nodeName']} for a week. See `knarr why -n {stored.namespace}`"
    wait_until(
        f"the restart of {title}", lambda: "" if any(map(_image_id, successors())) else title, Deadline(seconds), hint
    )
    for claim in claims.values():
        stored.patch(claim, {"metadata": {"annotations": {AWAITS_FILES: None}}})
    if is_ready(move.pod):
        with suppress(Refusal):  # Ignore a timeout: the release will find the pod unready, and may repair it.
            deadline = Deadline(min(seconds, _READY_SECONDS))
            wait_until(title, lambda: "" if is_available() else title, deadline, "")


def _replace(stored: Stored, move: Move, seconds: float) -> None:
    """Replace the service's pod.

    The old pod must have ended before the new pod starts, and nothing may roll back to the old version automatically.
    """
    workload = move.workload
    annotations = {key: text for key, text in annotations_of(workload).items() if key != ROLLBACK_ON_FAILURE}
    metadata = {"name": name_of(workload), "labels": workload["metadata"]["labels"], "annotations": annotations}
    spec = workload["spec"] | {"template": _with_claims(_running_template(stored, move), move)}
    wanted = {"apiVersion": workload["apiVersion"], "kind": workload["kind"], "metadata": metadata, "spec": spec}
    if workload["kind"] == "Deployment":
        spec |= {"strategy": {"type": "Recreate"}, "paused": False}
        stored.write(wanted)
        return
    del spec["selector"]
    spec["template"]["metadata"]["labels"] = move.component.template["metadata"]["labels"]
    stored.create(wanted | {"metadata": metadata | {"name": f"{name_of(workload)}-next"}}, dry_run=True)
    stored.delete([workload])
    hint = f"`knarr why -n {stored.namespace}` says what holds it"
    wait_until(
        "the deletion", lambda: reference_to(workload) * len(stored.remaining([workload])), Deadline(seconds), hint
    )
    stored.create(wanted)


def _running_template(stored: Stored, move: Move) -> Object:
    """The template of the running pod. After a failed release, this is not the Deployment's current template."""
    owners = (each for each in stored.replica_sets() if uid_of(each) == controller_uid(move.pod))
    template: Object = copy.deepcopy(next(owners, move.workload)["spec"]["template"])
    template["metadata"]["labels"].pop("pod-template-hash", None)
    return template


def _with_claims(template: Object, move: Move) -> Object:
    """The template with the move's claims.

    The claims get the same order as in the converted Compose file, so an unchanged service needs no second restart.
    """
    spec = template["spec"]
    container = spec["containers"][0]
    taken = {each["name"] for each in spec.get("volumes") or ()}
    annotations = template["metadata"].setdefault("annotations", {})
    for path, claim in move.claims.items():
        name = name_of(claim) if name_of(claim) not in taken else f"kept-{name_of(claim)}"
        spec.setdefault("volumes", []).append({"name": name, "persistentVolumeClaim": {"claimName": name_of(claim)}})
        container.setdefault("volumeMounts", []).append({"name": name, "mountPath": path})
        annotations[FILL_VOLUMES] = ",".join(filter(None, (annotations.get(FILL_VOLUMES), name)))
    order = [each["name"] for each in move.component.template["spec"]["volumes"]]
    spec["volumes"].sort(key=lambda each: order.index(each["name"]) if each["name"] in order else len(order))
    container["volumeMounts"].sort(key=lambda each: PurePosixPath(each["mountPath"]))
    return template
