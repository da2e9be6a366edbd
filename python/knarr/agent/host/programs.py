"""Checks that the container runtime's programs, such as runc and its shim, can be executed."""

import shutil
import subprocess

from knarr.kits.system.load import stretch

from ..errors import AgentError

RUNC_SHIM = "containerd-shim-runc-v2"
RUNC_PROGRAMS = (RUNC_SHIM, "runc")
VERSION_SECONDS = 120.0


def require_working_program(name: str, hint: str = "") -> str:
    """Ask the program for its version, and return its path. Raises AgentError."""
    path = shutil.which(name) or name
    flag = "-v" if name == RUNC_SHIM else "--version"
    try:
        subprocess.run([path, flag], capture_output=True, timeout=stretch(VERSION_SECONDS), check=True)
    except (OSError, subprocess.SubprocessError) as error:
        raise AgentError(f"{name} does not run: {error}", hint) from None
    return path
