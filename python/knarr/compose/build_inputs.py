"""A digest of the files and settings that go into a build. It may cover too much, but never too little."""

import hashlib
import os
import posixpath
import re
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from knarr.compose.builds import Build
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import is_file

_BYTES_MAX: Final = 2 << 30  # A larger context is not read.
_UNREPEATABLE_FLAGS: Final = ("--no-cache", "--pull")
_DOWNLOAD: Final = re.compile(r"^\s*ADD\b(.*\\\s*\n)*.*(://|git@|\$)", re.IGNORECASE | re.MULTILINE)
_WILDCARDS: Final = {"**/": "(.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}
_NOTHING: Final = "(?!)"


def dockerfile_of(build: Build) -> str:
    """The text of the build's Dockerfile. Raises OSError."""
    return build.inline or read_file(build.file).decode(errors="replace")


def inputs_digest(build: Build) -> str | None:
    """The digest of a build's inputs. None if the build is not reproducible, or if the inputs cannot be read."""
    contexts = [each.split("=", 2)[2] for each in build.flags if each.startswith("--build-context=")]
    if any(each in _UNREPEATABLE_FLAGS for each in build.flags) or not all(map(os.path.isdir, contexts)):
        return None
    try:
        dockerfile = dockerfile_of(build)
        if _DOWNLOAD.search(dockerfile):
            return None
        paths = list(_Context(build.folder, _ignore_lines(build)).paths())
        paths += [path for each in contexts for path in _Context(each, []).paths()]
        if sum(os.lstat(each).st_size for each in paths) > _BYTES_MAX:
            return None
        digest = hashlib.sha256(ascii((build, dockerfile)).encode())
        for path in paths:
            digest.update(ascii((path, *_describe(path))).encode())
    except OSError:
        return None
    return digest.hexdigest()


def _describe(path: str) -> tuple[int, int, int, str]:
    status = os.lstat(path)
    content = os.readlink(path) if stat.S_ISLNK(status.st_mode) else ""
    if stat.S_ISREG(status.st_mode):
        with open(path, "rb") as file:
            content = hashlib.file_digest(file, "sha256").hexdigest()
    return status.st_mode, status.st_uid, status.st_gid, content


def _ignore_lines(build: Build) -> list[str]:
    """The lines of .dockerignore. Empty if a builder might use another ignore file, or if an exception (`!`) has
    a character class or an escape."""
    file = Path(build.folder, ".dockerignore")
    rivals = (f"{build.folder}/.containerignore", f"{build.file}.dockerignore", f"{build.file}.containerignore")
    if not is_file(file) or any(map(os.path.exists, rivals)):
        return []
    text = read_file(file).decode(errors="replace")
    lines = [each.strip() for each in text.split("\n") if not each.startswith("#")]
    if any(each.startswith("!") and re.search(r"[\[\\]", each) for each in lines):
        return []
    return [each for each in lines if each and not re.search(r"[\[\\]", each)]


class _Context:
    """A directory without its ignored files.

    An exception (`!`) always wins here, even where a builder would ignore the file.
    """

    def __init__(self, folder: str, ignore_lines: list[str]) -> None:
        self._folder = folder
        exceptions = [each[1:].strip() for each in ignore_lines if each.startswith("!")]
        self._has_exceptions = bool(exceptions)
        self._excepted = _compile(exceptions)
        self._ignored = _compile([each for each in ignore_lines if not each.startswith("!")])

    def paths(self, directory: str = "") -> Iterator[str]:
        """The paths below `directory` that are not ignored, at any depth. Raises OSError."""
        for entry in sorted(os.scandir(os.path.join(self._folder, directory)), key=lambda each: each.name):
            name = posixpath.join(directory, entry.name)
            is_ignored = self._ignored.fullmatch(name) and not self._excepted.fullmatch(name)
            if not is_ignored:
                yield entry.path
            if entry.is_dir(follow_symlinks=False) and (not is_ignored or self._has_exceptions):
                yield from self.paths(name)


def _compile(patterns: list[str]) -> re.Pattern[str]:
    """Compile the patterns into a regex that matches each named path and everything below it."""
    choices = []
    for pattern in patterns:
        parts = re.findall(r"\*\*/|\*\*|.", posixpath.normpath(pattern).lstrip("/"))
        choices.append("".join(_WILDCARDS.get(each) or re.escape(each) for each in parts))
    return re.compile(f"({'|'.join(choices) or _NOTHING})(/.*)?", re.DOTALL)
