"""Reads a KubeSchedulerConfiguration. The core validates it, and this module adds the file and line to any errors."""

import json
import os
import re
from collections.abc import Callable
from typing import Final

from knarr.codec import YamlNode
from knarr.files.kube_file import field_path_of
from knarr.files.own_files import FileError, ValueBuilder, syntax_trees
from knarr.kits.system.bounded_read import read_file

#: These fields apply only to a standalone scheduler. Files of kube-scheduler usually have them.
_PROCESS_FIELDS: Final = ("clientConnection", "leaderElection")
_NOT_A_WEIGHT: Final = re.compile(r'(?<=\.weight: Invalid value: )("(?:[^"\\]|\\.)*"|-?\d*\.\d+|true|false): .*')


def create_with_config[T](
    path: str | os.PathLike[str] | None, create: Callable[[bytes | None], T], warn: Callable[[str], None] | None = None
) -> T:
    """Call `create` with the configuration. If `warn` is given, the fields for a standalone scheduler are dropped with
    a warning. Raises ValueError with one line for each mistake, and OSError."""
    if path is None:
        return create(None)
    try:
        roots = syntax_trees(read_file(path))
        if len(roots) != 1 or roots[0].kind != "mapping":
            raise FileError(roots[-1].line if roots else 1, "expected one KubeSchedulerConfiguration")
        fields = ValueBuilder().build(roots[0])
    except FileError as error:
        raise ValueError(f"{path}, {error}") from None
    for name in _PROCESS_FIELDS:
        if warn is not None and fields.pop(name, None) is not None:
            warn(f"{path}, line {fields.lines[name]}: {name} has no effect, because this scheduler opens no connection")
    try:
        return create(json.dumps(fields, ensure_ascii=False).encode())
    except ValueError as error:
        lines = (f"{path}, {_to_file_error(roots[0], problem)}" for problem in str(error).splitlines())
        raise ValueError("\n".join(lines)) from None


def _to_file_error(root: YamlNode, problem: str) -> FileError:
    """Add the line number to a problem such as `profiles[0].plugins: ...`."""
    problem = _NOT_A_WEIGHT.sub(r"\1: must be a whole number, without quotes", problem)
    return FileError(root.line_of(field_path_of(problem)), problem)
