"""Detects that a bind-mounted directory was replaced on this machine after a service's containers mounted it."""

import json
import os
from contextlib import suppress
from typing import Final

from knarr.kits.objects import Object, annotations_of

#: On a workload: the inode of each mounted directory, by its path. The annotation is not in the template, so adding it
#: to a running service replaces no pod.
MOUNTED_DIRECTORIES: Final = "knarr.dev/mounted-directories"
_CREATED: Final = "DirectoryOrCreate"


def have_changed(workload: Object, present: Object | None) -> bool:
    """Whether a mounted directory was replaced, as by a new checkout. The containers then still see the old one.

    This also records the directories' inodes in `workload`. If the node has created a directory, `workload` keeps that
    volume's earlier hostPath `type`. Otherwise the workload would change just because the directory exists now.
    """
    created = {each["path"] for each in _directories(present) if each["type"] == _CREATED} if present else set()
    inodes = {}
    for source in _directories(workload):
        if source["path"] in created:
            source["type"] = _CREATED
        with suppress(OSError):
            inodes[source["path"]] = os.stat(source["path"]).st_ino
    earlier = json.loads(annotations_of(present).get(MOUNTED_DIRECTORIES, "{}"))
    if inodes or earlier:
        workload["metadata"].setdefault("annotations", {})[MOUNTED_DIRECTORIES] = json.dumps(inodes, sort_keys=True)
    return any(inodes.get(path) != inode for path, inode in earlier.items())


def _directories(workload: Object) -> list[Object]:
    sources = (each.get("hostPath") or {} for each in workload["spec"]["template"]["spec"].get("volumes") or ())
    return [each for each in sources if each.get("type") in ("Directory", _CREATED)]
