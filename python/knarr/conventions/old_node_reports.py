"""Parses the free-text reports that agents of release 0.5 write. No other module parses a Node's messages."""

import json
import re
from typing import Final

from knarr.conventions.image_space import UNUSED_IMAGES
from knarr.conventions.node_readiness import BEYOND_SHARE, LARGEST_CLAIMS
from knarr.conventions.node_reports import Fields
from knarr.kits.objects import Object, annotations_of

POD_TRAFFIC: Final = "pod-traffic"
"""The entry of the annotation `knarr.dev/conflicts` which says that the node's pods cannot reach those of others."""


def disk_fields(message: str) -> Fields:
    """The fields in the message of DiskPressure."""
    starts = {"namespaces": BEYOND_SHARE, "unusedImages": UNUSED_IMAGES, "largestClaims": LARGEST_CLAIMS}
    return {name: value for name, start in starts.items() if (value := message.partition(start)[2].partition(";")[0])}


def task_fields(message: str) -> Fields:
    """The fields in the message of TasksFailing.

    Only the first task's name is read, because the error text after that name may contain anything.
    """
    first = re.match(r"([\w./-]+): ", message)
    return {"tasks": first[1]} if first else {}


def pod_traffic(node: Object) -> tuple[str, str] | None:
    """If the node reports that it cannot reach other nodes' pods, return the report's message and hint."""
    try:
        text = str(json.loads(annotations_of(node)["knarr.dev/conflicts"])[POD_TRAFFIC])
    except ValueError, KeyError, TypeError:
        return None
    message, _, hint = text.partition(" (hint: ")
    return message, hint.removesuffix(")")
