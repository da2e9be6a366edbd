"""The data of ConfigMaps and Secrets: from files, from the command line, and from files with `KEY=value` lines."""

import hashlib
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from knarr.codec import json_dumps
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file
from knarr.kits.system.presence import is_dir, is_file, is_symlink
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags
from knarr.kubectl.session import Object, Session
from knarr.values import variable

Entry = tuple[str, bytes]

FILES: Final = Flag("from-file", "A file, KEY=FILE, or a folder whose files become the keys.", (), commas=True)
LITERALS: Final = Flag("from-literal", "A key and its value: KEY=VALUE.", ())
VARIABLES: Final = Flag("from-env-file", "A file with lines KEY=VALUE, each a key.", (), commas=True)
HASH: Final = Flag("append-hash", "Append a hash of the data to the name.", default=False)

_HASH_LETTERS: Final = str.maketrans("013ae", "ghkmt")  # no vowels, to avoid forming words


def validate_source_flags(flags: Flags) -> None:
    if flags.from_env_file and (flags.from_file or flags.from_literal):
        raise CommandError("from-env-file cannot be combined with from-file or from-literal")


def parse_literals(given: Iterable[str]) -> Iterator[Entry]:
    for source in given:
        key, equals, value = source.partition("=")
        if not key or not equals:
            raise CommandError(f"invalid literal source {source}, expected key=value")
        yield key, os.fsencode(value)


def read_files(given: Iterable[str]) -> Iterator[Entry]:
    for source in given:
        key, name = _parse_file_source(source)
        path = Path(name)
        _check_exists(path, name)
        if not is_dir(path):
            yield key, read_file(path, LARGE_FILE_BYTES_MAX)
            continue
        if "=" in source:
            raise CommandError("cannot give a key name for a directory path")
        for file in sorted(path.iterdir()):
            if is_file(file) and not is_symlink(file):
                yield file.name, read_file(file, LARGE_FILE_BYTES_MAX)


def read_env_files(given: Iterable[str], kind: str, session: Session | None = None) -> Iterator[Entry]:
    """Read files with `KEY=value` lines. `kind` appears only in an error message. With a `session`, warn about values
    that Compose and shells would read differently."""
    for name in given:
        path = Path(name)
        _check_exists(path, name)
        if is_dir(path):
            raise CommandError(f"env {kind} file cannot be a directory")
        for number, line in enumerate(read_file(path).split(b"\n")):
            entry = _parse_env_line(line.removesuffix(b"\r"), name, number)
            if not entry:
                continue
            if session and not session.is_kubectl and b"=" in line and (surprise := _surprise(entry[1])):
                session.warn(f"Warning: {name}, line {number + 1}: the value of {entry[0]} {surprise}")
            yield entry


def _surprise(value: bytes) -> str:
    """A warning if kubectl reads this value differently than Compose does; otherwise ""."""
    if value.lstrip().startswith((b'"', b"'")):
        return "keeps its quotes, unlike in Compose; remove them if they are not part of it"
    if re.search(rb"\s#", value):
        return "includes the comment after it, unlike in Compose; move a comment to a line of its own"
    if value != value.strip():
        return "keeps the spaces around it, unlike in Compose; remove them if they are not part of it"
    if re.search(rb"\$\{\w+[-:?}]", value):
        return "keeps ${...} as it is, unlike in Compose; write the variable's value instead"
    return ""


def _parse_file_source(source: str) -> tuple[str, str]:
    """Split `[KEY=]PATH` into key and path. The key defaults to the file's name."""
    key, equals, name = source.partition("=")
    if not equals:
        return os.path.basename(source.rstrip("/")) or "/", source
    if "=" in name:
        raise CommandError("key names or file paths cannot contain '='")
    if not key:
        raise CommandError(f"key name for file path {name} missing")
    if not name:
        raise CommandError(f"file path for key name {key} missing")
    return key, name


def _check_exists(path: Path, name: str) -> None:
    try:
        path.stat()
    except OSError as error:
        raise CommandError(f"error reading {name}: {(error.strerror or '').lower()}") from None


def _parse_env_line(line: bytes, name: str, number: int) -> Entry | None:
    """Parse line `number` (from 0) of an env file. A bare key takes its value from this process's environment."""
    try:
        text = line.decode()
    except UnicodeDecodeError:
        shown = " ".join(map(str, line))
        raise CommandError(f"env file {name} contains invalid utf8 bytes at line {number + 1}: [{shown}]") from None
    text = (text.removeprefix("\ufeff") if number == 0 else text).lstrip()
    if not text or text.startswith("#"):
        return None
    key, equals, value = text.partition("=")
    if problems := variable(key):
        raise CommandError(f'"{key}" is not a valid key name: {";".join(problems)}')
    return key, value.encode() if equals else os.environb.get(key.encode(), b"")


def name_with_hash(item: Object, **content: object) -> str:
    """The object's name with a hash of its content, so that changed data has a new name. Source: kubectl
    `pkg/util/hash/hash.go`."""
    name: str = item["metadata"]["name"]
    content |= {"kind": item["kind"], "name": name}
    digest = hashlib.sha256(json_dumps({key: content[key] for key in sorted(content)})).hexdigest()
    return f"{name}-{digest[:10].translate(_HASH_LETTERS)}"
