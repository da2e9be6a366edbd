"""Finds a new image that keeps its data at another path than its predecessor, as PostgreSQL 18 does.

The manifest's mounts stay the same, so no plan sees the move. The new program would start empty, and seem to work.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence

from knarr.client.http import HttpClient
from knarr.conventions.scratch_space import is_scratch_path
from knarr.diagnosis.data_table import DataRow, data_table
from knarr.kits.objects import Object, name_of
from knarr.planning.writes import Write
from knarr.releasing.images import ImageFinder
from knarr.releasing.problems import Problem
from knarr.releasing.writes import has_new_template, pod_spec_of

Declared = Mapping[str, Sequence[str]]
"""The paths of each container's VOLUME instructions. A container whose image cannot be read is missing."""

_HINT = "move the data as the image's manual says. If you mean this, accept it with --accept data-hidden"


class MovedData:
    """Finds data that new images keep elsewhere.

    Create this before the pull, because a pull may move a tag. The client must be a blocking one. Raises ApiError.
    """

    def __init__(self, http: HttpClient, writes: Sequence[Write]) -> None:
        self._http = http
        self._updates = [
            (each.before, each.after, self._declared_volumes(each.before))
            for each in writes
            if each.before and each.after and has_new_template(each) and _lasting_paths(each.before)
        ]

    def check(self) -> tuple[list[Problem], list[str]]:
        """The problems that were found, and a clause about each check that could not be made.

        Call this after the pull.
        """
        problems: list[Problem] = []
        unread: list[str] = []
        for before, after, earlier in self._updates:
            later = self._declared_volumes(after)
            problems += (Problem(after, text, _HINT) for text in hidden_paths(before, after, earlier, later))
            question = f"whether the new image of {name_of(after)} finds its data"
            unread += (f"{question}: no node describes {each}" for each in unread_images(before, after, earlier, later))
        return problems, unread

    def _declared_volumes(self, workload: Object) -> Declared:
        images = ImageFinder(self._http, workload).find(looks_only=True)
        return {name: each.config.volumes for name, each in images.items() if each.config is not None}


def hidden_paths(before: Object, after: Object, earlier: Declared, later: Declared) -> Iterator[str]:
    """A message for each data path that is replaced or hidden by a new VOLUME in the image. Pure."""
    present = _lasting_paths(after)
    former = _lasting_paths(before)
    for (container, path), row in former.items():
        if container not in earlier or container not in later:
            continue
        is_given_up = path in earlier[container] and path not in later[container]
        for added in (each for each in later[container] if each not in earlier[container]):
            part = posixpath.relpath(added, path)
            is_inside = not part.startswith("..")
            is_covering = is_inside and part != "." and not is_scratch_path(part)
            found = present.get((container, added))
            has_data = (container, added) in former or (found is not None and _is_same_volume(found, row))
            if not has_data and (is_covering or (is_given_up and not is_scratch_path(added))):
                place = f"the volume {row.claim}" if row.claim else f"the directory {row.directory}"
                yield (
                    f"the new image of {name_of(after)} keeps its data in {added}, which starts empty."
                    f" The earlier data is in {place} at {path}"
                )
                break


def unread_images(before: Object, after: Object, earlier: Declared, later: Declared) -> Iterator[str]:
    """The images that `hidden_paths` would need, but that could not be read. Pure.

    The earlier image is not needed if the container already has data at each VOLUME of the new image. So a release can
    replace an image that no node could pull.
    """
    former = _lasting_paths(before)
    old, new = images_of(before), images_of(after)
    for container in sorted(
        {container for container, _ in former} & {container for container, _ in _lasting_paths(after)}
    ):
        if old[container] == new[container]:
            continue
        if container not in later:
            yield new[container]
        elif container not in earlier and any(
            (container, path) not in former and not is_scratch_path(path) for path in later[container]
        ):
            yield old[container]


def images_of(workload: Object) -> dict[str, str]:
    """The image of each container, by the container's name."""
    spec = pod_spec_of(workload)
    return {each["name"]: each.get("image", "") for each in (*(spec.get("initContainers") or ()), *spec["containers"])}


def _lasting_paths(workload: Object) -> dict[tuple[str, str], DataRow]:
    """The persistent volumes that a workload's containers write to, by container and path."""
    rows = data_table([workload]).items()
    return {(key.container, key.path): row for key, row in rows if row.is_lasting and not row.is_read_only}


def _is_same_volume(first: DataRow, second: DataRow) -> bool:
    return first.claim == second.claim if first.claim or second.claim else first.directory.startswith(second.directory)
