"""The images of the projects, made of this machine's programs: `busybox`, `postgres` and `python`."""

import io
import os
import tarfile
from collections.abc import Iterable
from pathlib import Path

from knarr.kits.oci import Archive, add_file

from deploy.images.build import busybox_files, find_busybox, shared_libraries
from tests.manual.tutorial.images import PYTHON, UNUSED

POSTGRES_ID = 999
DATA = "/var/lib/postgresql/data"
# As in the official image: the first start creates the database, and takes no connections from outside meanwhile.
POSTGRES_START = b"""#!/bin/sh -e
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    printf %s "$POSTGRES_PASSWORD" >/tmp/password
    initdb --no-sync --auth-host=scram-sha-256 --pwfile=/tmp/password
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp
"""


def _add_programs(tar: tarfile.TarFile, programs: Iterable[Path]) -> None:
    for path in {path for each in programs for path in (each, *shared_libraries(each))}:
        add_file(tar, os.path.relpath(path, "/"), path.read_bytes())


def _python(tar: tarfile.TarFile) -> None:
    driver = Path("/usr/lib/python3/dist-packages/psycopg2")
    library = Path("/usr/lib", PYTHON.resolve().name)
    modules = [path for name in ("_decimal", "_contextvars") for path in library.glob(f"lib-dynload/{name}.*")]
    _add_programs(tar, [PYTHON, *driver.glob("*.so"), *modules])
    tar.add(driver, filter=lambda entry: None if entry.name.endswith(".so") else entry)
    for each in library.iterdir():
        if not any(map(each.match, UNUSED)):
            tar.add(each)


def _postgres_directory() -> Path:
    return max(Path("/usr/lib/postgresql").iterdir())


def _postgres(tar: tarfile.TarFile) -> None:
    home = _postgres_directory()
    programs = [home / "bin" / name for name in ("initdb", "postgres", "pg_isready", "psql")]
    _add_programs(tar, [*programs, home / "lib" / "plpgsql.so", home / "lib" / "dict_snowball.so"])
    tar.add(f"/usr/share/postgresql/{home.name}")
    tar.add("/usr/share/zoneinfo/Etc")
    add_file(tar, "start", POSTGRES_START)
    add_file(tar, "etc/passwd", f"postgres:x:{POSTGRES_ID}:{POSTGRES_ID}::/tmp:/bin/sh\n".encode(), 0o644)
    data = tarfile.TarInfo(DATA.lstrip("/"))
    data.type = tarfile.DIRTYPE
    data.mode = 0o700
    data.uid = data.gid = POSTGRES_ID
    tar.addfile(data, io.BytesIO())


def write_images(directory: Path) -> list[Path]:
    path = f"PATH={_postgres_directory() / 'bin'}:/usr/bin:/bin"
    variables = [path, f"PGDATA={DATA}", "PGHOST=/tmp"]
    recipes = {
        "busybox": ([], {"Cmd": ["sh"], "is_base": True}),
        "python": ([_python], {}),
        "postgres": ([_postgres], {"Cmd": ["/start"], "User": "postgres", "Env": variables}),
    }
    for name, (fills, config) in recipes.items():
        archive = Archive()
        layers = [archive.layer(fill) for fill in (busybox_files(Path(find_busybox())), *fills)]
        archive.image(f"docker.io/library/{name}:latest", layers, **config)
        archive.write(directory / f"{name}.tar")
    return [directory / f"{name}.tar" for name in recipes]
