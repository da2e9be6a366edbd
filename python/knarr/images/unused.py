"""Finds the loaded images that no workload names, and takes them off the cluster's list. The nodes then delete them.

A loaded image may exist nowhere else. So an image counts as used if any pod template or custom resource names it, even
in a workload without pods or in an old revision. Nothing is removed unless all these objects could be read.
"""

import re
import time
from collections.abc import AsyncIterator, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from knarr.agent.images.image_list import Entry, entries, load_times, removal_times
from knarr.client import ApiError, HttpClient, NotFound, resources
from knarr.client.pages import list_objects
from knarr.client.protocol import Object, Resource
from knarr.client.workload_resources import workload_resources
from knarr.cluster.waiting import Say
from knarr.containerd import full_name
from knarr.conventions.loaded_images import LIST, LOADED_PREFIX, NAMESPACE, REMOVED_PREFIX, pinned_name
from knarr.images.users import repository_of
from knarr.ingress.settings import IMAGE as INGRESS_IMAGE
from knarr.kits.objects import at, name_of, namespace_of

# Pods come first, because listing them is slow. That way the templates are still fresh when the images are removed.
_WORKLOADS: Final = (
    resources.PODS,
    resources.POD_TEMPLATES,
    resources.CONTROLLER_REVISIONS,
    *reversed(workload_resources()),
)
REMOVED_NAMES_MAX: Final = 2000
"""How many removed names stay reserved. An object's annotations hold 256 KiB."""
_WORD: Final = re.compile(r"[\w./:@-]+")


@dataclass(frozen=True)
class UnusedImages:
    """The unused images of one revision of the list, oldest first."""

    revision: int = 0
    superseded: Sequence[Entry] = ()  # A later build of the same repository was loaded.
    last_builds: Sequence[Entry] = ()
    stale_keys: Collection[str] = ()  # keys that hold the load time of an image that is no longer listed
    removed_keys: Sequence[str] = ()  # keys of the images that were removed earlier

    @property
    def all(self) -> list[Entry]:
        return [*self.superseded, *self.last_builds]


async def find(client: HttpClient) -> UnusedImages:
    """Find the loaded images that no workload or custom resource names. Raises ApiError."""
    try:
        image_list = await client.get(resources.CONFIG_MAPS, LIST, NAMESPACE)
    except NotFound:
        return UnusedImages()
    named: set[str] = set()
    for resource in (*await _custom_resources(client), *_WORKLOADS):
        async for _, references in _users(client, resource):
            named |= references
    return classify(image_list, named)


async def users_of(client: HttpClient, images: Collection[Entry], say: Say) -> dict[Entry, list[str]]:
    """For each image that is in use, the kind and name of each user; workloads come first. Raises ApiError."""
    users: dict[Entry, list[str]] = {}

    async def add_users(resource: Resource) -> None:
        async for title, references in _users(client, resource):
            names, digests = _names_and_digests(references)
            for entry in images:
                if entry.name in names or entry.digest in digests:
                    users.setdefault(entry, []).append(title)

    for resource in await _custom_resources(client):
        try:
            await add_users(resource)
        except ApiError as error:  # The users only lead to warnings, so a broken webhook must not prevent a removal.
            say(f"warning: cannot tell whether a {resource.kind} names the image: {error.message}")
    for resource in _WORKLOADS:
        await add_users(resource)
    return {entry: titles[::-1] for entry, titles in users.items()}


async def _custom_resources(client: HttpClient) -> list[Resource]:
    """The served custom kinds. Each is in its storage version if possible, because that needs no conversion."""
    found = []
    async for definition in list_objects(client, resources.CUSTOM_RESOURCE_DEFINITIONS):
        spec = definition["spec"]
        versions = sorted((each for each in spec["versions"] if each["served"]), key=lambda each: not each["storage"])
        if versions and at(definition, "status", "acceptedNames", "kind"):
            names, is_namespaced = spec["names"], spec["scope"] == "Namespaced"
            found.append(Resource(spec["group"], versions[0]["name"], names["plural"], names["kind"], is_namespaced))
    return found


async def _users(client: HttpClient, resource: Resource) -> AsyncIterator[tuple[str, set[str]]]:
    """The kind and name of each object, with the images that it may name."""
    async for item in list_objects(client, resource):
        name = "/".join(filter(None, (namespace_of(item), name_of(item))))
        parts = [value for key, value in item.items() if key not in ("metadata", "status")]
        yield f"{resource.kind} {name}", set(_image_references(parts))


def _names_and_digests(references: Collection[str]) -> tuple[set[str], set[str]]:
    names = {full_name(each.partition("@")[0]) for each in references}
    return names, {each.rpartition("@")[2] for each in references}


def classify(image_list: Object, references: Collection[str]) -> UnusedImages:
    """Sort the unused images into groups.

    references: the images that workloads name.
    """
    times = load_times(image_list)
    used, digests = _names_and_digests(references)
    used.add(INGRESS_IMAGE)
    listed = sorted(entries(image_list), key=lambda entry: (times.get(entry.key, 0.0), _natural_order(entry.name)))
    last = {repository_of(entry.name): entry for entry in listed}
    superseded, last_builds = [], []
    for entry in listed:
        # Check both names: a Compose file has the plain tag, but the workloads made from it have the pinned tag.
        is_named = entry.name in used or pinned_name(entry.name, entry.digest) in used
        if is_named or entry.digest in digests or _is_sandbox_image(entry):
            continue
        latest, loaded = last[repository_of(entry.name)], times.get(entry.key)
        if entry != latest and (loaded is None or loaded < times[latest.key]):
            superseded.append(entry)
        else:
            last_builds.append(entry)
    stale_keys = times.keys() - set(image_list.get("data") or ())
    removals = removal_times(image_list)
    revision = int(image_list["metadata"]["resourceVersion"])
    return UnusedImages(revision, superseded, last_builds, stale_keys, sorted(removals, key=removals.__getitem__))


async def remove(client: HttpClient, unused: UnusedImages, chosen: Sequence[Entry]) -> int:
    """Remove the chosen images, but keep their names reserved. Returns the list's new revision.

    Raises Conflict if the list has changed, as when an image was loaded again.
    """
    keys = [entry.key for entry in chosen]
    times = dict.fromkeys(LOADED_PREFIX + key for key in (*keys, *unused.stale_keys))
    times |= {REMOVED_PREFIX + key: f"{time.time():.0f}" for key in keys}
    earlier = [key for key in unused.removed_keys if key not in keys]
    times |= dict.fromkeys(REMOVED_PREFIX + key for key in [*earlier, *keys][:-REMOVED_NAMES_MAX])
    patch = {"metadata": {"resourceVersion": str(unused.revision), "annotations": times}, "data": dict.fromkeys(keys)}
    return int((await client.patch(resources.CONFIG_MAPS, LIST, patch, NAMESPACE))["metadata"]["resourceVersion"])


def _image_references(value: Any) -> Iterator[str]:
    """The images of all containers and volumes, at any depth, and all words that may be an image with a tag.

    The words count because an operator may read an image name from any field, environment variable or argument.
    """
    if isinstance(value, str) and ":" in value:
        yield from (word for word in _WORD.findall(value) if ":" in word)
    elif isinstance(value, list):
        for each in value:
            yield from _image_references(each)
    elif isinstance(value, Mapping):
        for key, each in value.items():
            if key in ("image", "reference") and isinstance(each, str):
                yield each
            else:
                yield from _image_references(each)


def _is_sandbox_image(entry: Entry) -> bool:
    """Whether this is a sandbox image, such as registry.k8s.io/pause or rancher/mirrored-pause.

    No workload names a sandbox image. Only the runtime's configuration does.
    """
    return "pause" in repository_of(entry.name).rpartition("/")[2].split("-")


def _natural_order(name: str) -> list[tuple[int, str]]:
    """Sorts web:9 before web:10."""
    return [(len(part) if part.isdecimal() else 0, part) for part in re.split(r"(\d+)", name)]
