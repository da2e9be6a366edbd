"""Runs the examples of a page in docs/, with a directory of the test in place of /etc/knarr."""

from __future__ import annotations

import os
import re
from pathlib import Path

from knarr.kubectl.main import command_names

from tests.support.clusters import KNARR, ROOT, Done, run

# The examples use the host's default configuration file.
PRELUDE = f"""set -e
knarr() {{
    case "$1" in -* | {" | ".join(command_names())}) "$KNARR" "$@"; return ;; esac
    case "$1 ${{2:-}}" in
    "snapshot keygen" | "snapshot verify" | "snapshot status") "$KNARR" "$@" ;;
    *) "$KNARR" "$@" --config config.yaml ;;
    esac
}}
cd "$HOME"
"""


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", (ROOT / "docs" / page).read_text())


def files(page: str) -> dict[str, str]:
    """The YAML examples that begin with their path, by the file's name."""
    return {path[1]: block for block in blocks(page, "yaml") if (path := re.search(r"# /etc/knarr/(\S+)", block))}


def shell(script: str, directory: Path, **environment: str | os.PathLike[str]) -> Done:
    variables = {"KNARR": KNARR, "HOME": directory, **environment}
    return run("sh", "-c", PRELUDE + script, **{name: os.fspath(value) for name, value in variables.items()})
