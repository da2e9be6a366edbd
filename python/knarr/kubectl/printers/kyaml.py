"""Writes KYAML, a subset of YAML in which indentation has no meaning. Collections are bracketed and strings are quoted.

Source: KEP-5295, and `sigs.k8s.io/yaml/kyaml` for the layout.
"""

import re
from typing import Any, Final

from knarr.codec import json_dumps

_INDENT: Final = "  "
_ESCAPES: Final = dict(zip('"\\\a\b\f\n\r\t\v\0\x1b\x85\xa0\u2028\u2029', '"\\abfnrtv0eN_LP', strict=True))
_PLAIN_KEY: Final = re.compile(r"\w([\w./-]*\w)?")
_KEYWORD_OR_DATE: Final = re.compile(r"null|true|false|yes|no|on|off|[tfyn]|\d{4}-\d\d?-\d\d?", re.IGNORECASE)
_NUMBER: Final = re.compile(
    r"-?((\d++\.?\d*|\.\d+)(e-?\d+)?|0x[\da-f]+|0o[0-7]+|0b[01]+|inf|infinity|nan)", re.IGNORECASE
)


def kyaml_dump(value: Any) -> str:
    """One document, with its separator. Keys keep their order."""
    return f"---\n{_format(value, '')}\n"


def _format(value: Any, margin: str) -> str:
    inner = margin + _INDENT
    if isinstance(value, str):
        return _format_string(value, inner)
    if isinstance(value, dict) and value:
        fields = (f"{inner}{_format_key(key)}: {_format(each, inner)},\n" for key, each in value.items())
        return f"{{\n{''.join(fields)}{margin}}}"
    if not isinstance(value, list):
        return json_dumps(value).decode()
    if all(isinstance(each, dict | list) for each in value):
        return f"[{', '.join(_format(each, margin) for each in value)}]"
    items = (f"{inner}{_format(each, inner)},\n" for each in value)
    return f"[\n{''.join(items)}{margin}]"


def _format_key(key: str) -> str:
    is_ambiguous = _KEYWORD_OR_DATE.fullmatch(key) or _NUMBER.fullmatch(key.replace("_", ""))
    return key if _PLAIN_KEY.fullmatch(key) and not is_ambiguous else f'"{"".join(map(_escape, key))}"'


def _format_string(text: str, margin: str) -> str:
    if "\n" not in text:
        return f'"{_escape_line(text)}"'
    lines = re.findall(r".*\n|.+", text)
    # A YAML parser drops a line's leading white space, so a backslash protects the spaces that belong to the text.
    folded = (margin + ("\\" if line[0] in " \t" else " ") + _escape_line(line) for line in lines)
    return "\\\n".join(['"', *folded, f'{margin}"'])


def _escape_line(line: str) -> str:
    return "".join(char if char == "\t" else _escape(char) for char in line)


def _escape(char: str) -> str:
    if char in _ESCAPES:
        return f"\\{_ESCAPES[char]}"
    if char.isprintable():
        return char
    code = ord(char)
    return f"\\x{code:02x}" if char.isascii() else f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"
