"""The masters' side of `conventions/image_space.py`: removes unused loaded images for nodes that are low on disk.

The nodes may have the only copies of an image. So the last build of each repository always stays, until
`knarr image prune`.
"""

import logging
from collections.abc import Iterable, Sequence
from contextlib import suppress

from knarr.agent.images.image_list import Entry
from knarr.agent.node.image_status import reports_image
from knarr.client import Conflict, HttpClient, NotFound
from knarr.client.events import Event, Recorder
from knarr.client.protocol import Object
from knarr.client.resources import NODES
from knarr.conventions.image_space import REQUEST_LABEL, RESPONSE_ANNOTATION, SpaceRequest, SpaceResponse
from knarr.images import unused as unused_images
from knarr.images.unused import UnusedImages

log = logging.getLogger(__name__)


async def respond_to_nodes(client: HttpClient, recorder: Recorder) -> None:
    """Respond to all open requests, after one search of the workloads. Raises ApiError."""
    if not (nodes := (await client.list(NODES, label_selector=REQUEST_LABEL))["items"]):
        return
    while True:
        unused = await unused_images.find(client)
        choices = [(node, _choose(unused, node)) for node in nodes]
        chosen = [entry for entry in unused.all if any(entry in images for _, images in choices)]
        with suppress(Conflict):
            revision = await unused_images.remove(client, unused, chosen) if chosen else unused.revision
            break
    for node, images in choices:
        if images:
            _record_removal(recorder, node, images)
        remaining = _sizes(node, (entry for entry in unused.all if entry not in chosen))
        response = SpaceResponse(revision, sum(remaining.values()))
        patch = {"metadata": {"labels": {REQUEST_LABEL: None}, "annotations": {RESPONSE_ANNOTATION: response.text()}}}
        with suppress(NotFound):
            await client.patch(NODES, node["metadata"]["name"], patch)
    await recorder.flush()


def _choose(unused: UnusedImages, node: Object) -> list[Entry]:
    """The images to remove, to free the space that a node has requested.

    Images may share layers, so removing them may free less than expected. The node then measures again, and may ask
    for more.
    """
    request = SpaceRequest.of(node)
    # Ignore a request from before the last change of the image list: that change may have freed enough space.
    if request is None or request.revision != unused.revision:
        return []
    chosen, freed = [], 0
    for entry, size in _sizes(node, unused.superseded).items():
        if freed >= request.size:
            break
        chosen.append(entry)
        freed += size
    return chosen


def _sizes(node: Object, images: Iterable[Entry]) -> dict[Entry, int]:
    """The sizes of the images that the node has.

    The size that the node reports is preferred, because `Entry.size` is the size of the whole archive. That archive may
    have held other images too.
    """
    listed = node.get("status", {}).get("images") or ()
    sizes = {name: image.get("sizeBytes", 0) for image in listed for name in image["names"]}
    present = (entry for entry in images if reports_image(node, entry.name, entry.reference))
    return {entry: sizes.get(entry.name) or entry.size for entry in present}


def _record_removal(recorder: Recorder, node: Object, images: Sequence[Entry]) -> None:
    name = node["metadata"]["name"]
    for entry in images:
        log.warning("removed an unused loaded image from the cluster", extra={"image": entry.name, "node": name})
    text = "The disk is nearly full, so earlier builds that no workload names were removed from all nodes: "
    regarding = {"kind": "Node", "apiVersion": "v1", "name": name, "uid": node["metadata"]["uid"]}
    recorder.record(Event(regarding, "LoadedImagesRemoved", text + ", ".join(each.name for each in images), "Warning"))
