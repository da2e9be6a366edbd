"""Locates the package's data files. It avoids importlib.resources, whose import of zipfile would slow every start.
A package with an extension module is never zipped anyway."""

from pathlib import Path


def package_file(path: str) -> Path:
    """Locate a data file. path: below the package `knarr`, with slashes."""
    return Path(__file__).parents[1] / path
