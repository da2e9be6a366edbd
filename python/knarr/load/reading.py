"""Reads the YAML of a scenario. Unlike in a manifest, `y`, `n`, `1e3`, `0o7` and `08` are strings, and duplicate keys
are errors."""

import re
from typing import Any, Final

from knarr.codec import YamlNode
from knarr.files.own_files import FileError, ValueBuilder, is_null, syntax_trees

# The types of YAML 1.1, without numbers in base 60.
_BOOLEAN: Final = "yes|Yes|YES|no|No|NO|true|True|TRUE|false|False|FALSE|on|On|ON|off|Off|OFF"
_INTEGER: Final = r"[-+]?(0b[01_]+|0[0-7_]*|[1-9][0-9_]*|0x[0-9a-fA-F_]+)"
_FLOAT: Final = r"([-+]?[0-9][0-9_]*\.[0-9_]*|\.[0-9][0-9_]*)([eE][-+][0-9]+)?"


def parse_documents(text: bytes) -> list[Any]:
    """Parse a scenario's YAML documents, skipping empty ones. Raises FileError."""
    builder = ValueBuilder(_parse_scalar, _reject_duplicate, last_merge_wins=True)
    return [builder.build(root) for root in syntax_trees(text)]


def _parse_scalar(node: YamlNode) -> Any:
    if node.plain and node.tag is None and re.fullmatch(r"[-+]?[1-9][0-9]{0,99}", node.text):
        return int(node.text)  # also beyond 64 bits
    if node.plain and re.fullmatch(r"[-+]?\.(inf|Inf|INF)", node.text):
        return float(node.text.replace(".", ""))
    if node.tag is not None or is_null(node) or re.fullmatch(f"{_BOOLEAN}|{_INTEGER}", node.text):
        return node.value()
    return float(node.text.replace("_", "")) if node.plain and re.fullmatch(_FLOAT, node.text) else node.text


def _reject_duplicate(key: str, line: int) -> None:
    raise FileError(line, f"the key {key!r} occurs twice")
