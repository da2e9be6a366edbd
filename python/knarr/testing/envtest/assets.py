"""Writes the directory for KUBEBUILDER_ASSETS: three shell scripts that run this installation of knarr."""

import os
import shlex
import sys
import tempfile
from pathlib import Path
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.kits.api_level import KUBERNETES
from knarr.kits.package_files import package_file
from knarr.kits.system.paths import short_id, write_atomic
from knarr.kits.system.presence import exists
from knarr.testing.envtest import apiserver, etcd

_HEAD: Final = b"#!/bin/sh\n# Written by `knarr envtest`.\n"
_IMPORT_PATH: Final = str(package_file("").parent)


def write_to_cache() -> Path:
    """Write the programs into the user's cache.

    Each installation has its own directory. A user without a writable home gets a temporary one.
    """
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    if os.path.isabs(cache):
        try:
            return write(Path(cache, "knarr", "envtest", short_id(sys.executable, _IMPORT_PATH)))
        except OSError:
            pass
    return write(Path(tempfile.mkdtemp(prefix="knarr-envtest-")))


def write(directory: Path) -> Path:
    """Write the scripts into a directory, and return its absolute path.

    Raises Refusal if other programs would be replaced, and OSError.
    """
    scripts = {
        "etcd": _server_script("etcd", etcd.__name__, "knarr's stand-in for etcd", "-S"),
        "kube-apiserver": _server_script("kube-apiserver", apiserver.__name__, f"Kubernetes v{KUBERNETES}"),
        "kubectl": _exec_line("knarr.cli"),
    }
    directory.mkdir(parents=True, exist_ok=True)
    for path in (directory / name for name in scripts if exists(directory / name)):
        with path.open("rb") as file:
            if not _HEAD.startswith(file.read(len(_HEAD))):
                raise Refusal(f"{path} is another program", "name an empty directory")
    for name, script in scripts.items():
        write_atomic(directory / name, _HEAD + os.fsencode(script), 0o755, durable=False)
    return directory.absolute()


def _server_script(name: str, module: str, version: str, *options: str) -> str:
    """The shell script of a stand-in.

    envtest searches the help for optional flags before each start. The script prints the help itself, because the shell
    responds faster than Python.
    """
    return f"""case ${{1:-}} in
-h | --help) echo "knarr's stand-in for {name}. docs/reference/envtest-flags.md lists its flags."; exit ;;
--version) echo "{version}"; exit ;;
esac
{_exec_line(module, *options)}"""


def _exec_line(module: str, *options: str) -> str:
    """The shell line that runs a module. With -P, Python imports nothing from the suite's directory."""
    find_knarr = f"path = {_IMPORT_PATH!a}; path in sys.path or sys.path.insert(0, path)"
    code = f"import sys; del sys.argv[0]; {find_knarr}; from {module} import main; main()"
    return f'exec {shlex.join([sys.executable, "-P", *options, "-c", code])} "$0" "$@"\n'
