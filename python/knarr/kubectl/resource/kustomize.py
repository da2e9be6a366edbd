"""Builds a kustomization by running the external program kustomize. In kubectl, kustomize is built in."""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

from knarr.files.limits import LimitError
from knarr.files.named_files import checked_content, checked_documents, texts_at
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_stream
from knarr.kits.text.printing import echo
from knarr.kubectl.errors import CommandError, as_command_error

_MISSING: Final = (
    "kustomizations need the program kustomize, which is not on the PATH\n"
    "hint: download it from https://github.com/kubernetes-sigs/kustomize/releases"
)
_FILE_NAMES: Final = ("kustomization.yaml", "kustomization.yml", "Kustomization")
#: The fields that name YAML files or other kustomizations.
_YAML_FIELDS: Final = (
    *("resources", "bases", "components", "crds", "configurations", "generators", "transformers", "validators"),
    *("patches.path", "patchesJson6902.path", "patchesStrategicMerge", "replacements.path", "openapi.path"),
    *("helmCharts.valuesFile", "helmCharts.additionalValuesFiles"),
)
#: The fields that name files of any format, as PATH or KEY=PATH.
_DATA_FIELDS: Final = tuple(
    f"{generator}.{field}"
    for generator in ("configMapGenerator", "secretGenerator")
    for field in ("files", "envs", "env")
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
    with as_command_error(LimitError):
        _check_inputs(Path(directory))
    command = ["kustomize", "build", *options, "--", directory]
    with TemporaryFile() as errors:
        try:
            child = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors)
        except FileNotFoundError:
            raise CommandError(_MISSING) from None
        with child:  # This closes the pipe, which ends a child that prints too much.
            assert child.stdout is not None
            output = read_stream(child.stdout, f"the output of kustomize for {directory}", LARGE_FILE_BYTES_MAX)
        errors.seek(0)
        messages = errors.read().decode(errors="replace")
    if child.returncode:
        raise CommandError(messages.removeprefix("Error: ").strip() or f"kustomize ended with {child.returncode}")
    echo(messages, err=True, nl=False)
    return output


def _check_inputs(directory: Path) -> None:
    """Check the local files that kustomize is going to read, because it has no limits. Raises LimitError."""
    pending = [directory]
    seen: set[str] = set()
    while pending:
        path = pending.pop()
        if not os.path.exists(path) or os.path.realpath(path) in seen:  # A URL or an inline patch does not exist.
            continue
        seen.add(os.path.realpath(path))
        if os.path.isdir(path):
            pending += [path / name for name in _FILE_NAMES]
            continue
        found = checked_documents(_content(path), path)
        if path.name in _FILE_NAMES:
            pending += [path.parent / name for name in texts_at(found, *_YAML_FIELDS)]
            for source in texts_at(found, *_DATA_FIELDS):
                _content(path.parent / source.rpartition("=")[2])


def _content(path: Path) -> bytes:
    """A file's content. A pipe is left alone, because kustomize would then find it empty. Raises LimitError."""
    return b"" if path.is_fifo() else checked_content(path, LARGE_FILE_BYTES_MAX)
