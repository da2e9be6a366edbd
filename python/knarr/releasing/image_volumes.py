"""Finds the pods that a release stops although their node cannot say whether an image's VOLUME holds data.

The plan asks the nodes for such data. Without an answer, it does not even know that the image has a VOLUME.
"""

from collections.abc import Iterator, Sequence

from knarr.client.errors import ApiError, ConnectionFailed
from knarr.client.http import HttpClient
from knarr.client.wire import finish
from knarr.conventions.scratch_space import is_scratch_path
from knarr.diagnosis.data_table import mounts_of
from knarr.diagnosis.pod_facts import fetch_facts
from knarr.kits.objects import Object, is_ready, name_of, namespace_of
from knarr.planning.writes import Write
from knarr.releasing.images import ImageFinder
from knarr.releasing.rollouts import read_rollout
from knarr.releasing.writes import pod_spec_of, ref_of_write, stops_pods


def unread_image_volumes(http: HttpClient, writes: Sequence[Write]) -> Iterator[str]:
    """A clause about each workload that may lose such data. The client must be a blocking one. Raises ApiError."""
    for write in filter(stops_pods, writes):
        if not (write.before and (path := next(_unmounted_paths(http, write.before), ""))):
            continue
        rollout = read_rollout(http, ref_of_write(write))
        pods = filter(is_ready, (*rollout.new_pods, *rollout.old_pods) if rollout else ())
        try:
            for node in sorted({each["spec"]["nodeName"] for each in pods}):
                finish(fetch_facts(http, node, namespace_of(write.before)))
        except ConnectionFailed:
            raise
        except ApiError as error:
            yield f"whether {name_of(write.before)} has data in {path}, which is deleted with its pod: {error.message}"


def _unmounted_paths(http: HttpClient, workload: Object) -> Iterator[str]:
    images = ImageFinder(http, workload).find(looks_only=True)
    for container in pod_spec_of(workload)["containers"]:
        config = images[container["name"]].config
        paths = config.volumes if config else ()
        yield from (each for each in paths if each not in mounts_of(container) and not is_scratch_path(each))
