"""Removes a container's secrets from text that comes from its runtime or from its probes and hooks. Pure.

Events, statuses and logs have more readers than Secrets. Two rules apply:

- A runtime quotes the program that it cannot start. That quote is replaced by the word in the pod's spec. This rule
  needs no values, so it also holds after the agent has restarted and the Secret has changed.
- The values that the container's variables get from Secrets are masked, whole or in part, and as Go quotes them.
"""

import errno
import os
import re
from binascii import a2b_base64
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import groupby
from typing import TYPE_CHECKING, Any

from knarr.kits.text.gofmt import quoted

from .env import ConfigError, variable_references

if TYPE_CHECKING:
    from . import v1

MASK = "***"
VALUE_CHARACTERS_MIN = 4
"""A shorter value, such as 1 or yes, occurs in too many messages by chance."""
PART_CHARACTERS = 8
"""The shortest part of a longer value that is masked."""
TEXT_CHARACTERS_MAX, VALUES_CHARACTERS_MAX = 16 << 10, 64 << 10
"""These limits bound the work for each failed probe. The shortest values are masked first."""

# The first form is that of runc and gVisor, the second that of crun. A message may be cut within the quote.
_GO_QUOTED_PROGRAM = re.compile(r'(?s)(exec: |executable )"(?:[^"\\]|\\.)*+(?:"|\\?$)(.*)')
_BACKQUOTED_PROGRAM = re.compile(r"(?s)`.*`|`.*")
_QUOTED_VARIABLE = re.compile(r"(?s)(invalid environment variable).*")
_SYSTEM_ERRORS = {os.strerror(number).lower() for number in errno.errorcode}


class Redactor:
    """Redacts text about one container. It keeps the values that `secrets` has when it is created."""

    def __init__(self, container: v1.Container, secrets: Mapping[str, Mapping[str, Any] | None]) -> None:
        self._program = next(iter(container.get("command") or container.get("args") or ()), "")
        self._encoded_values: set[str] = set()
        for kind, name, key in set(variable_references(container)):
            with suppress(ConfigError):  # The Secret has not been read.
                data = ((secrets.get(name) or {}).get("data") or {}) if kind == "Secret" else {}
                self._encoded_values.update([data.get(key, "")] if key else data.values())

    def start_error(self, text: str) -> str:
        """Redact the runtime's reason why the container was not created or started."""
        if "$(" in self._program:
            text = _replace_program(text, self._program)
        return self.output(_QUOTED_VARIABLE.sub(r"\1", text))

    def output(self, text: str) -> str:
        """Redact the result of a probe or hook."""
        text = text[:TEXT_CHARACTERS_MAX]
        secret_parts = set(self._secret_parts())
        is_secret = [False] * len(text)
        for length in {len(part) for part in secret_parts}:
            for start in range(len(text) - length + 1):
                if text[start : start + length] in secret_parts:
                    is_secret[start : start + length] = [True] * length
        runs = groupby(zip(is_secret, text, strict=True), key=lambda pair: pair[0])
        return "".join(MASK if masked else "".join(character for _, character in run) for masked, run in runs)

    def _secret_parts(self) -> Iterator[str]:
        left = VALUES_CHARACTERS_MAX
        for encoded in sorted(self._encoded_values, key=len):
            if left <= 0:
                return
            value = a2b_base64(encoded)[:left].decode(errors="replace").strip()
            left -= len(encoded)
            if len(value) >= VALUE_CHARACTERS_MIN:
                for form in {value, quoted(value)[1:-1]}:
                    starts = range(max(len(form) - PART_CHARACTERS, 0) + 1)
                    yield from (form[start : start + PART_CHARACTERS] for start in starts)


def _replace_program(text: str, word: str) -> str:
    if (found := _GO_QUOTED_PROGRAM.search(text)) is None:
        return _BACKQUOTED_PROGRAM.sub(lambda _: f"`{word}`", text)
    rest = found[2]
    if rest.startswith(": stat "):  # The path follows once more, without quotes.
        reason = rest.removesuffix(": unknown").rpartition(": ")[2]
        rest = f": stat {word}: {rest[rest.rindex(reason) :]}" if reason in _SYSTEM_ERRORS else ""
    return f"{text[: found.end(1)]}{quoted(word)}{rest}"
