"""Refuses a release that would lose the files which a running container has in its image's VOLUME.

Such a path has no claim if the service has several replicas, or if knarr 0.5 has started it.
"""

import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from knarr.client import resources
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose.component import Component
from knarr.compose.convert import Application
from knarr.compose.image_records import recorded_image
from knarr.compose.names import reference_to
from knarr.compose.stored import WORKLOADS, Stored, service_of
from knarr.conventions.scratch_space import is_scratch_path
from knarr.diagnosis.data_table import mounts_of
from knarr.diagnosis.pod_facts import fetch_facts
from knarr.kits.objects import (
    Object,
    at,
    controller_uid,
    is_active,
    is_ready,
    name_of,
    namespace_of,
    uid_of,
)
from knarr.releasing.images import ImageFinder


class _Service(NamedTuple):
    component: Component  # as in the Compose file
    workload: Object  # as it runs
    pod: Object  # its oldest ready pod


def refuse_losing_image_data(stored: Stored, application: Application, real: HttpClient | None = None) -> None:
    """Changes nothing. Raises Refusal, ApiError.

    real: a client of the real cluster, to reach the nodes if `stored` is a plan's copy.
    """
    http = real or stored.client
    workloads = {service_of(each): each for each in stored.own(*WORKLOADS)}
    pods = [each for each in stored.pods() if is_active(each) and _image_id(each)]
    present = set(map(name_of, stored.list_of(resources.PERSISTENT_VOLUME_CLAIMS, {})))
    new_claims = set(map(name_of, application.claims)) - present
    for component in application.components:
        workload = workloads.get(component.name)
        own = [each for each in pods if service_of(each) == component.name and controller_uid(each)]
        # A task's files are meant to be deleted when the task ends.
        is_task = component.restarts.is_job and not component.restarts.serves
        if workload is None or not own or is_task:
            continue
        pod = min(own, key=lambda each: (not is_ready(each), each["metadata"]["creationTimestamp"]))
        service = _Service(component, workload, pod)
        if at(workload, "spec", "replicas") in (None, 1):
            unmounted = (each for each in _claim_paths(component) if each[0] not in _mounted_paths(pod))
            _refuse_empty_claims(http, service, [path for path, name in unmounted if name in new_claims])
        _refuse_loss(http, service, own)


def _mounted_paths(pod: Object) -> Collection[str]:
    return mounts_of(pod["spec"]["containers"][0])


def _declared_volumes(workload: Object) -> Collection[str] | None:
    """The VOLUMEs of a workload's image; None if the image has not been read."""
    known = recorded_image(workload)
    return None if known is None or known.config is None else known.config.volumes


def _stop_command(service: _Service) -> str:
    reference = f"{reference_to(service.workload)} -n {namespace_of(service.pod)}"
    return f"knarr delete {reference}" if service.workload["kind"] == "Job" else f"knarr scale {reference} --replicas=0"


def _refuse_loss(http: HttpClient, service: _Service, pods: Sequence[Object]) -> None:
    """Raises Refusal if a pod has written files that its successor would not get.

    That can happen with several replicas, which cannot share one claim, or if the new image has its VOLUME elsewhere.
    """
    earlier = _declared_volumes(service.workload)
    if _declared_volumes(service.component.workload) is None:
        return
    for pod in pods:
        kept = _mounted_paths(pod)
        at_risk = earlier if earlier is not None else _declared_volumes(service.component.workload) or ()
        is_safe = all(path in kept or is_scratch_path(path) for path in at_risk)
        if earlier is not None and is_safe:
            continue
        try:
            facts = finish(fetch_facts(http, pod["spec"]["nodeName"], namespace_of(pod))).get(uid_of(pod))
            why = "it does not know the pod"
        except ApiError as error:
            facts, why = None, error.message
        # If the pod is not ready, its node may be down, and that must not prevent a release.
        if facts is None and is_ready(pod) and not is_safe:
            raise Refusal(
                f"{service.component.title} may have data in its image's VOLUME, which is in no volume."
                f" Node {pod['spec']['nodeName']} does not tell: {why}",
                "nothing was changed. Run the command again once the node responds."
                f" To delete those files for good instead, first run `{_stop_command(service)}`",
            )
        for trouble in facts.troubles if facts else ():
            if trouble.state == "data-in-image-volume" and trouble.path not in kept:
                source = f"{name_of(pod)}:{trouble.path}"
                copy_out = shlex.join(["knarr", "cp", "-n", namespace_of(pod), source, name_of(pod)])
                raise Refusal(
                    f"{service.component.title} has written {trouble.detail} to its image's VOLUME {trouble.path}."
                    " That is in no volume, and its new containers would not get it",
                    f"nothing was changed. Copy out what you need, as with `{copy_out}`. Then delete those files for"
                    f" good with `{_stop_command(service)}`, and run the command again",
                )


def _image_id(pod: Object) -> str:
    return next((each.get("imageID") or "" for each in at(pod, "status", "containerStatuses") or ()), "")


def _claim_paths(component: Component) -> Iterator[tuple[str, str]]:
    """The path and the name of each claim that is mounted without a `subPath`."""
    volumes = {each["name"]: each for each in component.template["spec"].get("volumes") or ()}
    for path, mount in mounts_of(component.container).items():
        if (name := at(volumes[mount["name"]], "persistentVolumeClaim", "claimName")) and not mount.get("subPath"):
            yield path, name


def _refuse_empty_claims(http: HttpClient, service: _Service, paths: Sequence[str]) -> None:
    """Raises Refusal if one of these paths, which get new claims, is a VOLUME of the running image."""
    if not paths:
        return
    pod: Object = service.pod | {"kind": "Pod"}
    found = ImageFinder(http, pod, pods=[pod]).find({"image": _image_id(pod)}, looks_only=True)
    image = found[pod["spec"]["containers"][0]["name"]]
    volumes = (
        image.config.volumes
        if image.config
        else _declared_volumes(service.workload) or _declared_volumes(service.component.workload)
    )
    if declared := [path for path in paths if path in (volumes or ())]:
        raise Refusal(
            f"{service.component.title} may have data in its image's VOLUME {', '.join(declared)}, which has no claim",
            "nothing was changed. `knarr compose up` of knarr 0.6 moves those files into one. Or copy them out with"
            f" `knarr cp`, delete them for good with `{_stop_command(service)}`, and run the command again",
        )
