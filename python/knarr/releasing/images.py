"""Gets a release's images onto the nodes that will run them, and reads each image's digest and configuration.

The API server asks the nodes (apiserver/routes/images.py). No object is created, so nothing is left after a kill.
All functions need a blocking client, and raise ApiError.
"""

import base64
import os
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from threading import Event
from typing import Final, NamedTuple

from knarr.client import resources
from knarr.client.errors import ApiError, Forbidden, NotFound
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.image_reports import PATH, ImageConfig, ImageReport
from knarr.conventions.workload_kinds import POD_SPEC_PATHS
from knarr.kits.objects import Object, at, is_active, name_of, namespace_of
from knarr.values import selector_text

AT_ONCE: Final = 4
_POLL_SECONDS: Final = 0.1
_COPY_POLL_SECONDS: Final = 1.0
_PULL_SECRET_KEYS: Final = (".dockerconfigjson", ".dockercfg")
PULL_HINT: Final = "correct the image's name, or the registry's login (docs/guides/images.md#registries)"
_COPY_HINT: Final = "see `knarr image list`; if no node that is up has the image, load or build it again"


@dataclass(frozen=True, slots=True)
class Waiting:
    """How to wait for pulls.

    on_pull: gets an image's name when a node takes a while to pull it. Any thread may call it.
    stop: setting it raises KeyboardInterrupt. on_copy: like `on_pull`, for a loaded image, with the nodes that lack it.
    """

    deadline: float = float("inf")  # a value of time.monotonic()
    on_pull: Callable[[str], object] = lambda image: None
    stop: Event = field(default_factory=Event)
    on_copy: Callable[[str, Sequence[str]], object] = lambda image, nodes: None


@dataclass(frozen=True, slots=True)
class NodeImage:
    """One container's image on the nodes that may run it. A node that is down has no report.

    obstacle: why no node could be asked. present: the nodes of the workload's running pods.
    is_loaded: `name` is the second tag of a loaded image. is_listed: nodes copy the image, and never pull it.
    """

    name: str
    reports: Sequence[ImageReport] = ()
    is_loaded: bool = False
    obstacle: str = ""
    present: Sequence[str] = ()
    is_listed: bool = False

    @property
    def found(self) -> list[ImageReport]:
        return [each for each in self.reports if each.state == "present"]

    @property
    def digest(self) -> str:
        """The image's digest on the first node. Empty if any node did not get the image from a registry."""
        digests = [each.digest for each in self.found]
        return digests[0] if digests and all(digests) else ""

    @property
    def config(self) -> ImageConfig | None:
        return next((ImageConfig.parse(each.config) for each in self.found if each.config is not None), None)

    @property
    def failure(self) -> str:
        """Why the release cannot work: no node gets the image, or a node that runs the workload does not get it."""
        lacking = sorted(self._reports_without_image(), key=lambda each: each.state != "failed")
        decisive = (each for each in lacking if len(lacking) == len(self.reports) or each.node in self.present)
        return next(map(self._describe, decisive), "")

    @property
    def hint(self) -> str:
        """What to do about `failure`."""
        if not _has_state(self, "failed"):
            if self.is_listed or _has_state(self, "pulling"):
                return "run the command again, with a longer --timeout"
            return "load the image with `knarr image load`, or allow the pull"
        return _COPY_HINT if self.is_listed else PULL_HINT

    @property
    def doubts(self) -> list[str]:
        """Warnings about what could not be checked. If `failure` is empty, they also name nodes that lack the image."""
        if self.obstacle:
            return [f"the image {self.name} was not checked: {self.obstacle}"]
        silent = (each for each in self.reports if each.state == "unknown")
        return [
            *(f"the image {self.name} was not checked on node {each.node}: {each.message}" for each in silent),
            *(
                f"{self._describe(each)}. A pod there would not start"
                for each in self._reports_without_image()
                if not self.failure
            ),
        ]

    def _reports_without_image(self) -> list[ImageReport]:
        return [each for each in self.reports if each.state not in ("present", "unknown")]

    def _describe(self, report: ImageReport) -> str:
        if self.is_listed and report.state == "failed":
            return f"node {report.node} cannot copy the image {self.name}: {' '.join(report.message.split())}"
        if self.is_listed:
            return f"node {report.node} did not copy the loaded image {self.name} in time"
        if report.state == "absent":
            return f"node {report.node} does not have the image {self.name}: its pull policy forbids a pull"
        if report.state == "pulling":
            return f"node {report.node} did not pull the image {self.name} in time"
        return f"node {report.node} cannot pull the image {self.name}: {' '.join(report.message.split())}"


class ImageProblem(NamedTuple):
    item: Object
    text: str
    hint: str


@dataclass(frozen=True, slots=True)
class PreparedImages:
    """The images that were prepared.

    images: each workload, with its images by the container's name.
    """

    images: list[tuple[Object, dict[str, NodeImage]]]

    @property
    def problems(self) -> list[ImageProblem]:
        failed = ((item, image) for item, own in self.images for image in own.values() if image.failure)
        return [ImageProblem(item, image.failure, image.hint) for item, image in failed]


def prepare_images(
    http: HttpClient, workloads: Sequence[Object], others: Sequence[Object] = (), waiting: Waiting | None = None
) -> PreparedImages:
    """Pull these workloads' images, as their pods would. All objects have a kind and a namespace.

    others: the release's objects, which may include pull secrets and ServiceAccounts that are not written yet.
    """
    wanted = [each for each in workloads if each["kind"] in POD_SPEC_PATHS and at(each, "spec", "replicas") != 0]
    with ThreadPoolExecutor(AT_ONCE) as pool:
        found = pool.map(lambda each: ImageFinder(http, each, others, waiting).find(), wanted)
        return PreparedImages(list(zip(wanted, found, strict=True)))


class ImageFinder:
    """Asks the nodes for the images of one workload. pods: the workload's current pods, if the caller knows them."""

    def __init__(
        self,
        http: HttpClient,
        workload: Object,
        others: Sequence[Object] = (),
        waiting: Waiting | None = None,
        pods: Sequence[Object] | None = None,
    ) -> None:
        self._http = http
        self._namespace = namespace_of(workload)
        self._waiting = waiting or Waiting()
        own = [each for each in others if namespace_of(each) == self._namespace]
        self._pod = _pod_of(workload, own)
        self._secrets = list(filter(None, map(_as_pull_secret, own)))
        pods = _pods_of(http, workload) if pods is None else pods
        self._nodes = sorted({node for pod in pods if is_active(pod) and (node := at(pod, "spec", "nodeName"))})

    def find(
        self, first: Object | None = None, *, loaded_name: str = "", looks_only: bool = False
    ) -> dict[str, NodeImage]:
        """The images, by the container's name. first: fields that replace those of the first container.

        loaded_name: if an image was loaded under this name, the first container gets that image under a tag that never
        moves.
        """
        spec = self._pod["spec"]
        containers = [spec["containers"][0] | (first or {}), *spec["containers"][1:]]
        request = {
            "pod": self._pod | {"spec": spec | {"containers": containers}},
            "secrets": self._secrets,
            "nodes": self._nodes,
            "attempt": os.urandom(8).hex(),
            "loadedName": loaded_name,
        }
        try:
            return self._poll(request, looks_only)
        except ApiError as error:
            if not 400 <= error.code < 500 or error.code == 401:
                raise
            lacks_route = isinstance(error, NotFound) or f'"{PATH}"' in error.message
            obstacle = "only a newer knarr cluster pulls it beforehand" if lacks_route else error.message
            everyone = (*containers, *(spec.get("initContainers") or ()))
            return {each["name"]: NodeImage(each.get("image", ""), obstacle=obstacle) for each in everyone}

    def _poll(self, request: Object, looks_only: bool) -> dict[str, NodeImage]:
        waiting = self._waiting
        query = {"namespace": self._namespace} | ({"looksOnly": "true"} if looks_only else {})
        announced: set[str] = set()
        while True:
            answer = finish(self._http.call("POST", PATH, query, request))
            images = {name: self._parse(each) for name, each in answer.items()}
            # An agent of release 0.6 reports a loaded image as absent while it copies the image.
            copying = [each for each in images.values() if each.is_listed and _has_state(each, "absent")]
            pulling = [each for each in images.values() if _has_state(each, "pulling")]
            awaited = pulling if looks_only else [*pulling, *copying]
            if all(map(_is_hopeless, awaited)) or time.monotonic() > waiting.deadline:
                return images
            if not pulling:  # Use a new attempt id, because a node repeats its answer for the same id.
                request["attempt"] = os.urandom(8).hex()
            for name, image in {each.name: each for each in awaited if each.name not in announced}.items():
                announced.add(name)
                if image.is_listed:
                    waiting.on_copy(name, [each.node for each in image.reports if each.state in ("pulling", "absent")])
                else:
                    waiting.on_pull(name)
            if waiting.stop.wait(_POLL_SECONDS if pulling else _COPY_POLL_SECONDS):
                raise KeyboardInterrupt

    def _parse(self, answer: Object) -> NodeImage:
        reports = list(map(ImageReport.parse, answer["reports"]))
        is_loaded = bool(answer.get("isLoaded"))
        is_listed = bool(answer.get("isListed", is_loaded))
        return NodeImage(answer["image"], reports, is_loaded, present=self._nodes, is_listed=is_listed)


def _has_state(image: NodeImage, state: str) -> bool:
    return any(each.state == state for each in image.reports)


def _is_hopeless(image: NodeImage) -> bool:
    """Whether the release cannot work, whatever the nodes that are still busy will report."""
    failed = [each.node for each in image.reports if each.state == "failed"]
    return bool(failed) and (len(failed) == len(image.reports) or not set(failed).isdisjoint(image.present))


def _pod_of(workload: Object, others: Sequence[Object]) -> Object:
    """Build a sample pod that admission and placement treat like the workload's real pods."""
    template = at(workload, *POD_SPEC_PATHS[workload["kind"]][:-1])
    spec = dict(template["spec"])
    for each in at(workload, "spec", "volumeClaimTemplates") or ():
        claim = {"claimName": f"{name_of(each)}-{name_of(workload)}-0"}
        volumes = [volume for volume in spec.get("volumes") or () if volume["name"] != name_of(each)]
        spec["volumes"] = [*volumes, {"name": name_of(each), "persistentVolumeClaim": claim}]
    account = spec.get("serviceAccountName") or "default"
    for each in others:
        if (each["kind"], name_of(each)) == ("ServiceAccount", account) and not spec.get("imagePullSecrets"):
            spec["imagePullSecrets"] = each.get("imagePullSecrets") or []
    metadata = {key: value for key in ("labels", "annotations") if (value := at(template, "metadata", key))}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata | {"generateName": "release-"}, "spec": spec}


def _as_pull_secret(item: Object) -> Object | None:
    if item["kind"] != "Secret":
        return None
    written = {key: base64.b64encode(text.encode()).decode() for key, text in (item.get("stringData") or {}).items()}
    data = {key: value for key, value in ((item.get("data") or {}) | written).items() if key in _PULL_SECRET_KEYS}
    return {"metadata": {"name": name_of(item)}, "data": data} if data else None


def _pods_of(http: HttpClient, workload: Object) -> list[Object]:
    selector = at(workload, "spec", "selector")
    if selector and workload["kind"] != "ReplicationController":
        with suppress(Forbidden, ValueError):
            found = http.list(resources.PODS, namespace_of(workload), label_selector=selector_text(selector))
            return list(finish(found)["items"])
    return []
