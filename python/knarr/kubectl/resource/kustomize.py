"""Builds a kustomization by running the external program kustomize. In kubectl, kustomize is built in."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from typing import Final

from knarr.kubectl.errors import CommandError

_MISSING: Final = (
    "kustomizations need the program kustomize, which is not on the PATH\n"
    "hint: download it from https://github.com/kubernetes-sigs/kustomize/releases"
)


def installed_version() -> str:
    """The version of the program kustomize, or "" if there is none that works."""
    try:
        done = subprocess.run(["kustomize", "version"], capture_output=True, check=True)
    except OSError, subprocess.CalledProcessError:
        return ""
    return done.stdout.decode(errors="replace").strip()


def build_kustomization(directory: str, options: Sequence[str] = ()) -> bytes:
    """Run `kustomize build`, and return its YAML. Raises CommandError."""
    try:
        done = subprocess.run(["kustomize", "build", *options, "--", directory], capture_output=True, check=False)
    except FileNotFoundError:
        raise CommandError(_MISSING) from None
    messages = done.stderr.decode(errors="replace")
    if done.returncode:
        raise CommandError(messages.removeprefix("Error: ").strip() or f"kustomize ended with {done.returncode}")
    sys.stderr.write(messages)
    return done.stdout
