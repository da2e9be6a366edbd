"""The data files of the package. importlib.resources would import zipfile and its codecs, which slows every start,
although a package with an extension module is never in an archive."""

from __future__ import annotations

from pathlib import Path


def package_file(path: str) -> Path:
    """Locate a data file. path: below the package `knarr`, with slashes."""
    return Path(__file__).parents[1] / path
