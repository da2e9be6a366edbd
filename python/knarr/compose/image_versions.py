"""Decides which version of its image each service runs, gets the image onto the service's nodes, and reads its
configuration.

A service keeps its recorded digest until its `image` changes, the user pulls, or the tag is loaded again. So neither a
node's older copy nor another project's pull changes what the service runs. All functions raise ApiError.
"""

import copy
import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Final, NamedTuple

from knarr.client.http import HttpClient
from knarr.cluster.refusal import Refusal
from knarr.compose.changed_keys import UNBUILT_TAG
from knarr.compose.component import Component
from knarr.compose.container import PULL_POLICIES
from knarr.compose.image_records import RECORD, KnownImage, recorded_image
from knarr.compose.stored import WORKLOADS, Stored, service_of
from knarr.compose.waiting import Show
from knarr.kits.objects import Object, is_active
from knarr.kits.text.wording import format_names
from knarr.releasing.images import AT_ONCE, ImageFinder, NodeImage, Waiting

_UNREAD: Final = "If the image has a VOLUME, only what `volumes` lists is kept. Its HEALTHCHECK does not run"
_REPIN_HINT: Final = "if the registry has dropped that digest, `knarr compose up --pull always` takes the tag's image"


class _Choice(NamedTuple):
    component: Component
    known: KnownImage
    image: NodeImage


class Images:
    """The images of a project's services. The components must already name their built images.

    components: all components of the project, because a service may name the image that another one builds.
    real: a client of the real cluster, to reach the nodes if `stored` is a plan's copy.
    unread: a clause for each new image whose configuration `prepare` could not read.
    """

    def __init__(
        self,
        stored: Stored,
        components: Sequence[Component],
        show: Show,
        warn: Callable[[str], None],
        real: HttpClient | None = None,
    ) -> None:
        self._stored = stored
        self._components = components
        self._show = show
        self._warn = warn
        self._http = real or stored.client
        self._built = {each.container["image"] for each in components if each.build}
        self.unread: list[str] = []
        self.read_cluster()

    def read_cluster(self) -> None:
        """Read the project's workloads and pods. Call this again when they may have changed."""
        self._workloads = {service_of(each): each for each in self._stored.own(*WORKLOADS)}
        self._pods = self._stored.pods()

    def prepare(
        self, pull: str | None = None, seconds: float = float("inf"), titles: Collection[str] | None = None
    ) -> dict[str, KnownImage]:
        """Choose the images for `Target.images`. Raises Refusal if a service cannot get its image.

        pull: `always`, `missing` or `never`; overrides each `pull_policy`. titles: handle only these services.
        """
        choices = self._choose_all(pull, seconds, titles, looks_only=False)
        self._refuse_failures(choices, "nothing was changed")
        self.unread = []
        for component, known, image in choices:
            doubts = image.doubts
            is_new = known.reference != self._recorded(component).reference
            if known.config is None or (is_new and image.config is None):
                why = doubts.pop(0) if doubts else "no node that may run it can read its image"
                self._warn(f"{component.title}: {why}. {_UNREAD}")
                if is_new:
                    self.unread.append(f"whether the image of {component.title} has a VOLUME")
            for text in doubts:
                self._warn(text)
        return {each.component.title: each.known for each in choices}

    def foresee(self, pull: str | None = None) -> dict[str, KnownImage]:
        """Like `prepare`, but it pulls nothing.

        An image that no node has is assumed to resemble the service's last image.
        """
        choices = self._choose_all(pull, float("inf"), None, looks_only=True)
        never_pulled = (each for each in choices if self._policy(each.component, pull) == "Never")
        self._refuse_failures([each for each in never_pulled if not each.image.is_listed], "")  # `up` awaits a copy.
        for component, known, image in choices:
            if image.doubts and (image.obstacle or any(each.state == "unknown" for each in image.reports)):
                self._warn(image.doubts[0])
            elif image.config is None and known.name != self._recorded(component).name:
                self._warn(f"{component.title}: `up` reads its new image, and may find a VOLUME or HEALTHCHECK there")
            elif self._policy(component, pull) == "Always" and not image.is_listed:
                self._warn(f"{component.title}: `up` pulls {known.name}, and replaces the service if that is newer")
        return {each.component.title: each.known for each in choices}

    def pull(self, titles: Collection[str] = (), seconds: float = float("inf")) -> None:
        """Pull the images of these services, or of all, for the next `up`. Raises Refusal after trying all."""
        wanted = [each for each in self._components if not titles or each.title in titles]
        pulled = []
        for component in wanted:
            if component.container["image"] in self._built or self._policy(component, None) == "Never":
                self._show(component.title, "skipped")
            else:
                pulled.append(component.title)
        choices = self._choose_all("always", seconds, pulled, looks_only=False)
        for component, known, image in choices:
            for text in image.doubts:
                self._warn(text)
            if image.found and not image.failure:
                if workload := self._workloads.get(component.name):
                    self._stored.patch(workload, {"metadata": {"annotations": {RECORD: known.record()}}})
                self._show(component.title, "loaded" if image.is_loaded else "pulled")
        self._refuse_failures(choices, "")
        if missed := [each.component.title for each in choices if not each.image.found]:
            raise Refusal(f"no node has pulled the image of {', '.join(missed)}", "see `knarr get nodes`")

    def _refuse_failures(self, choices: Sequence[_Choice], outcome: str) -> None:
        failed = [each for each in choices if each.image.failure]
        if not failed:
            return
        hints = dict.fromkeys(map(_hint_for, failed))
        problems = (f"{each.component.title}: {each.image.failure}" for each in failed)
        raise Refusal("\n  ".join(problems), "; ".join(filter(None, (outcome, *hints))))

    def _choose_all(
        self, pull: str | None, seconds: float, titles: Collection[str] | None, *, looks_only: bool
    ) -> list[_Choice]:
        waiting = Waiting(deadline=time.monotonic() + seconds)
        components = [each for each in self._components if titles is None or each.title in titles]
        with ThreadPoolExecutor(AT_ONCE) as pool:
            try:
                return list(pool.map(lambda each: self._choose(each, pull, waiting, looks_only), components))
            finally:  # Tell the threads to stop, because the pool waits for them even after Ctrl-C.
                waiting.stop.set()

    def _policy(self, component: Component, pull: str | None) -> str:
        if component.container["image"] in self._built:
            return "IfNotPresent"
        return PULL_POLICIES[pull] if pull else str(component.container["imagePullPolicy"])

    def _recorded(self, component: Component) -> KnownImage:
        return recorded_image(self._workloads.get(component.name)) or KnownImage("", "")

    def _choose(self, component: Component, pull: str | None, waiting: Waiting, looks_only: bool) -> _Choice:
        name = component.container["image"]
        recorded = self._recorded(component)
        if name.endswith(f":{UNBUILT_TAG}"):
            return _Choice(component, KnownImage(name, name, recorded.config), NodeImage(name))
        pods = [each for each in self._pods if service_of(each) == component.name]
        workload = component.workload | {"metadata": {"name": component.name, "namespace": self._stored.namespace}}
        waiting = replace(
            waiting,
            on_pull=lambda _: self._show(component.title, "pulling"),
            on_copy=lambda _, nodes: self._show(component.title, f"copying its image to {format_names(nodes)}"),
        )
        finder = ImageFinder(self._http, workload, waiting=waiting, pods=pods)
        is_fixed = name in self._built or "@" in name

        def find(reference: str, policy: str) -> NodeImage:
            fields = {"image": reference, "imagePullPolicy": policy}
            found = finder.find(fields, loaded_name="" if is_fixed else name, looks_only=looks_only)
            return found[component.container["name"]]

        policy = self._policy(component, pull)
        is_pinned = recorded.name == name != recorded.reference
        kept = recorded.reference if is_pinned else ""
        if recorded.name != name:
            kept = self._running_reference(component, pods)
        reference = kept if kept and (policy != "Always" or looks_only) else name
        image = find(reference, policy)
        # Release 0.6 pinned images that were built in a node's Docker, which forgets the digest at the next build.
        if image.failure and "@" in reference and not is_fixed:
            local = find(name, "Never")
            if local.found and not any(each.digest for each in local.found):
                reference, image = name, local
        if image.is_loaded:
            reference = image.name
        elif not is_fixed and reference == name and image.digest:
            if len({each.digest for each in image.found}) > 1 and not looks_only:
                image = _choose_common_image(image, find, name, policy)
            reference = f"{name}@{image.digest}" if image.digest else name
        elif not image.found:
            reference = kept or name
        config = image.config if image.found and image.config is not None else recorded.config
        image_id = next((each.id for each in image.found), recorded.id) if image.is_loaded else ""
        return _Choice(component, KnownImage(name, reference, config, image_id), image)

    def _running_reference(self, component: Component, pods: Sequence[Object]) -> str:
        """The image reference that a service runs now. Release 0.5 recorded nothing, but its pods show their digest."""
        name = component.container["image"]
        for pod in pods:
            if is_active(pod) and pod["spec"]["containers"][0]["image"] == name and "@" not in name:
                for status in (pod.get("status") or {}).get("containerStatuses") or ():
                    if digest := (status.get("imageID") or "").partition("@")[2]:
                        return f"{name}@{digest}"
        return ""

    def earlier_form(self, component: Component) -> Component | None:
        """A copy of the component that names its image without a digest, as the running workload does.

        Returns None unless that workload runs the very same image. With this copy, an otherwise unchanged service is
        not restarted just to add the digest.
        """
        known = recorded_image(component.workload)
        workload = self._workloads.get(component.name)
        if known is None or workload is None or known.reference == known.name:
            return None
        running = workload["spec"]["template"]["spec"]["containers"][0]
        pods = (each for each in self._pods if service_of(each) == component.name)
        if running["image"] != known.name or not all(map(known.is_run_by, pods)):
            return None
        earlier = replace(component, workload=copy.deepcopy(component.workload))
        earlier.container["image"] = known.name
        if running["imagePullPolicy"] == "Always":
            earlier.container["imagePullPolicy"] = "Always"
        return earlier


def _hint_for(choice: _Choice) -> str:
    is_pinned = "@" in choice.image.name and "@" not in choice.known.name
    has_failed = any(each.state == "failed" for each in choice.image.reports)
    return _REPIN_HINT if is_pinned and has_failed else choice.image.hint


def _choose_common_image(image: NodeImage, find: Callable[[str, str], NodeImage], name: str, policy: str) -> NodeImage:
    """Choose one image if the nodes have different images under one tag.

    The registry decides if the pull policy allows that. Otherwise the first node decides.
    """
    if policy == "IfNotPresent" and (pulled := find(name, "Always")).digest:
        image = pulled
    if not image.digest:
        return image
    return find(f"{name}@{image.digest}", "Never" if policy == "Never" else "IfNotPresent")
