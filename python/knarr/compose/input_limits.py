"""Checks the files that Docker Compose is going to read against the limits, because Compose has none of its own."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from knarr.files.named_files import checked_content, checked_documents, texts_at, values_at
from knarr.kits.system.bounded_read import FILE_BYTES_MAX

_ENV_FILES: Final = ("services.*.env_file", "services.*.env_file.path", "services.*.label_file")
_ASSIGNMENT: Final = re.compile(r"""^[ \t]*+(?:export[ \t]++)?(\w++)[ \t]*+=[ \t"']*+([^\r\n"'#]*)""", re.MULTILINE)
_VARIABLE: Final = re.compile(r"\$(?:(?P<bare>\w++)|\{(?P<name>\w++)(?::?(?:-(?P<default>[^${}]*+)|\?[^${}]*+))?\})")


def check_inputs(files: Sequence[Path], stdin: bytes, env_files: Sequence[str], directory: Path) -> None:
    """Check the Compose files, their env files, and all that they include or extend. Raises LimitError.

    stdin: the Compose file from standard input, if any.
    directory: the project's directory.
    """
    inputs = _Inputs()
    named = env_files or list(filter(None, os.environ.get("COMPOSE_ENV_FILES", "").split(",")))
    for file in map(Path, named) if named else (Path(".env"), directory / ".env"):
        inputs.add_variables(file)
    inputs.pending += [(file, directory) for file in files]
    for document in checked_documents(stdin, "standard input"):
        inputs.check_named_files(document, directory)
    inputs.check_pending()


class _Inputs:
    def __init__(self) -> None:
        #: The Compose files that are not checked yet, each with the directory from which its relative paths start.
        self.pending: list[tuple[Path, Path]] = []
        self._seen: set[str] = set()
        self._variables = dict(os.environ)

    def add_variables(self, env_file: Path) -> None:
        text = self._read_once(env_file).decode(errors="replace")
        for name, value in dict(_ASSIGNMENT.findall(text)).items():
            self._variables.setdefault(name, value.strip())

    def check_pending(self) -> None:
        while self.pending:
            file, directory = self.pending.pop()
            for document in checked_documents(self._read_once(file), file):
                self.check_named_files(document, directory)

    def check_named_files(self, document: Any, directory: Path) -> None:
        for file in self._paths(document, directory, *_ENV_FILES):
            self._read_once(file)
        self.pending += [(file, file.parent) for file in self._paths(document, directory, "services.*.extends.file")]
        for include in values_at(document, "include"):
            self._add_include(include if isinstance(include, dict) else {"path": include}, directory)

    def _add_include(self, include: dict[str, Any], directory: Path) -> None:
        files = self._paths(include, directory, "path")
        if not files:
            return
        own_directory = next(iter(self._paths(include, directory, "project_directory")), files[0].parent)
        for file in self._paths(include, directory, "env_file") or [own_directory / ".env"]:
            self.add_variables(file)
        self.pending += [(file, own_directory) for file in files]

    def _paths(self, value: Any, directory: Path, *keys: str) -> list[Path]:
        texts = (_VARIABLE.sub(self._value_of, text) for text in texts_at(value, *keys))
        return [directory / os.path.expanduser(text) for text in texts if "\0" not in text]

    def _value_of(self, variable: re.Match[str]) -> str:
        return self._variables.get(variable["bare"] or variable["name"]) or variable["default"] or ""

    def _read_once(self, file: Path) -> bytes:
        """A file's content; empty if it was read before, so that a cycle of includes ends."""
        real_path = os.path.realpath(file)
        if real_path in self._seen:
            return b""
        self._seen.add(real_path)
        return checked_content(file, FILE_BYTES_MAX)
