"""Warns of pods that will not get a newly loaded image. Each warning gives the reason, and a command as a fix."""

from collections.abc import AsyncIterator, Iterator, Mapping
from typing import Final

from knarr.agent.images.image_list import Entry
from knarr.client import ApiError, HttpClient
from knarr.client.pages import list_objects
from knarr.client.protocol import Object, Resource
from knarr.client.resources import CRON_JOBS, PODS
from knarr.client.workload_resources import workload_resources
from knarr.containerd import full_name
from knarr.conventions.workload_kinds import POD_SPEC_PATHS, ROLLOUT_KINDS
from knarr.kits.objects import is_active
from knarr.values import selector_text
lazy from knarr.diagnosis.run import checked_restart_hint

_USERS: Final = (*workload_resources(ROLLOUT_KINDS), CRON_JOBS, PODS)
_WITHOUT_WORKLOAD: Final = "!pod-template-hash,!controller-revision-hash,!job-name"
_WARNINGS_MAX: Final = 10


async def warnings(client: HttpClient, loaded: Mapping[Entry, str]) -> list[str]:
    """The warnings about newly loaded images. loaded: each new image with its id in the runtime."""
    found: list[str] = []
    try:
        for resource in _USERS:
            labels = _WITHOUT_WORKLOAD if resource == PODS else ""
            async for item in list_objects(client, resource, label_selector=labels):
                found += [each async for each in _User(resource, item).warnings(client, loaded)]
                if len(found) > _WARNINGS_MAX:
                    return [*found[:_WARNINGS_MAX], "warning: more workloads are affected; see `knarr why -A`"]
    except ApiError as error:
        found.append(f"warning: cannot tell which pods will get the image: {error.message}")
    return found


class _User:
    """A workload or a single pod."""

    def __init__(self, resource: Resource, item: Object) -> None:
        self._resource, self._item = resource, item
        self._namespace, name = item["metadata"]["namespace"], item["metadata"]["name"]
        self._title = f"{resource.kind} {self._namespace}/{name}"
        self._target = f"{resource.kind.lower()}/{name} -n {self._namespace}"

    def _containers(self) -> Iterator[Object]:
        spec = self._item
        for field in POD_SPEC_PATHS[self._resource.kind]:
            spec = spec[field]
        for field in ("initContainers", "containers") if is_active(self._item) else ():
            yield from spec.get(field) or ()

    def _warning(self, problem: str, fix: str) -> str:
        return f"warning: {self._title} {problem}\n  fix: {fix}"

    async def warnings(self, client: HttpClient, loaded: Mapping[Entry, str]) -> AsyncIterator[str]:
        for container in self._containers():
            used = full_name(container.get("image") or "")
            related = [each for each in loaded if repository_of(each.name) == repository_of(used)]
            if not related or not used.isprintable():
                continue
            entry = next((each for each in related if each.name == used), related[0])
            name = _short(entry.name)
            if used != entry.name:
                update = f"knarr set image {self._target} {container['name']}={name}"
                yield f"{self._title} uses {_short(used)}; to update it: {update}"
            else:
                async for each in self._pod_warnings(client, container["name"], entry, loaded[entry]):
                    yield each

    async def _pods(self, client: HttpClient) -> list[Object]:
        if self._resource in (PODS, CRON_JOBS):  # A CronJob's next run gets the image.
            return [self._item] if self._resource == PODS else []
        pods = list_objects(client, PODS, self._namespace, label_selector=selector_text(self._item["spec"]["selector"]))
        return [pod async for pod in pods if is_active(pod)]

    async def _pod_warnings(
        self, client: HttpClient, container: str, entry: Entry, image_id: str
    ) -> AsyncIterator[str]:
        pods = await self._pods(client)
        name, nodes = _short(entry.name), {pod["spec"].get("nodeName") for pod in pods}
        if others := sorted(node for node in nodes if node and not entry.is_for(node)):
            yield self._warning(f"runs on node {others[0]}, which does not get {name}", "load it without --node")
        digests = {
            status["imageID"].rpartition(":")[2]
            for pod in pods
            for field in ("initContainerStatuses", "containerStatuses")
            for status in (pod.get("status") or {}).get(field) or ()
            if status["name"] == container and status.get("imageID")
        }
        if digests - {each.rpartition(":")[2] for each in (entry.digest, image_id)}:
            is_pod = self._resource == PODS
            restart = "delete the pod, and create it again" if is_pod else f"knarr rollout restart {self._target}"
            yield self._warning(
                f"still runs the earlier {name}, because a new image with the same tag restarts no pod",
                await checked_restart_hint(client, pods[0], restart),
            )


def repository_of(name: str) -> str:
    return full_name(name.partition("@")[0]).rpartition(":")[0]


def _short(name: str) -> str:
    return name.removeprefix("docker.io/library/")
