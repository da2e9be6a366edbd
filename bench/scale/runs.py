"""Runs `knarr load`, and returns its result."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

Row = tuple[str, str, float]


def load(kubeconfig: Path, arguments: Sequence[str], environment: Mapping[str, str] | None = None) -> dict[str, Any]:
    knarr = str(Path(sys.executable).with_name("knarr"))
    command = [knarr, "load", *arguments, "-o", "json", "--kubeconfig", str(kubeconfig)]
    with subprocess.Popen(command, env={**os.environ, **(environment or {})}, stdout=subprocess.PIPE) as run:
        assert run.stdout is not None
        line = run.stdout.readline()
        run.kill()  # its objects are deleted with the cluster
    if not line:
        raise SystemExit("error: the run gave no result; see above")
    result: dict[str, Any] = json.loads(line)
    return result
