"""The ConfigMap that asks a master for a task on volumes. cluster/volumes/tasks.py describes its content."""

from __future__ import annotations

import json
import os
from typing import Any, Final

NAMESPACE: Final = "kube-system"
LABEL: Final = "knarr.dev/volume-task"
PREFIX: Final = "knarr-volume-task-"
READING_OPERATIONS: Final = ("backup", "list-backups")  # They change no volume.


def new_task(request: dict[str, Any]) -> dict[str, Any]:
    """request: the operation, the claims and the options."""
    metadata = {"name": PREFIX + os.urandom(4).hex(), "labels": {LABEL: request["operation"]}}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"request": json.dumps(request)}}
