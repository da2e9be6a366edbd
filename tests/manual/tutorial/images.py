"""Images with the real programs, under the names that the tutorial would pull from Docker Hub."""

import os
import tarfile
from pathlib import Path

from knarr.kits.oci import Archive, add_file

from deploy.images.build import shared_libraries
from tests.support.programs import program

PYTHON = Path("/usr/bin/python3")
UNUSED = ("config-*", "test", "idlelib", "lib2to3", "pydoc_data", "lib-dynload", "distutils", "unittest")


def python_image(out: Path) -> Path:
    """The distribution's Python."""
    standard_library = Path("/usr/lib", PYTHON.resolve().name)
    parts = [each for each in standard_library.iterdir() if not any(map(each.match, UNUSED))]
    return _write(out, "python:3-slim", PYTHON, parts)


def redis_image(out: Path) -> Path:
    """conda-forge's Redis. As in the official image, the container's flags go to the server."""
    server = program("redis-server").resolve()
    return _write(out, "redis:8", server, [], Entrypoint=[str(server)])


def _write(out: Path, name: str, binary: Path, trees: list[Path], **config: object) -> Path:
    def fill(tar: tarfile.TarFile) -> None:
        for path in (binary, *shared_libraries(binary)):
            add_file(tar, os.path.relpath(path, "/"), path.read_bytes())
        for tree in trees:
            tar.add(tree)

    archive = Archive()
    archive.image(f"docker.io/library/{name}", [archive.layer(fill)], **config)
    archive.write(out)
    return out
