"""Images of the operators, made from busybox and the programs on this machine, so that no registry is needed."""

import hashlib
import os
import platform
import re
import tarfile
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

from knarr.kits.oci import ARCHITECTURES, Archive, add_file, add_link

from deploy.images.build import busybox_files, find_busybox, shared_libraries
from tests.support.programs import printed_path

Content = Path | bytes | str
"""A file to copy, a file's bytes, or the target of a link."""


@cache
def programs() -> Path:
    return printed_path("tests/programs/operators.sh")


def source(module: str) -> Path:
    """The directory of a Go module, by the last part of its name."""
    return programs() / "sources" / module


def image(name: str, files: Mapping[str, Content], user: str, entrypoint: Sequence[str], path: str = "") -> Path:
    """An archive with this image. It is kept until an argument or a file changes.

    files: by their paths in the image. path: a directory to add to PATH."""
    times = [each.stat().st_mtime_ns for each in files.values() if isinstance(each, Path)]
    digest = hashlib.sha256(repr((name, files, times, user, entrypoint, path)).encode()).hexdigest()
    out = programs() / f"image-{digest[:16]}.tar"
    if out.exists():
        return out

    def fill(tar: tarfile.TarFile) -> None:
        for target, content in sorted(files.items()):
            if isinstance(content, str):
                add_link(tar, target.lstrip("/"), content)
            else:
                add_file(tar, target.lstrip("/"), content.read_bytes() if isinstance(content, Path) else content)

    busybox = find_busybox()
    assert busybox, "this test needs the package busybox"
    archive = Archive()
    layers = [archive.layer(busybox_files(Path(busybox))), archive.layer(fill)]
    variables = ["HOME=/tmp", f"PATH={path or '/usr/local/bin'}:/usr/bin:/bin"]
    archive.image(name, layers, User=user, Entrypoint=list(entrypoint), Env=variables)
    archive.write(scratch := out.with_suffix(f".{os.getpid()}"))
    return scratch.replace(out)


def program_image(name: str, program: Path, target: str) -> Path:
    """An archive with an image that runs a static program, which it has at the path `target`."""
    return image(name, {target: program}, "65534:65534", [target])


def cloudnative_pg() -> tuple[str, Path]:
    """The operator's manifest, and an archive with the image that it names."""
    module = source("cloudnative-pg")
    version = module.resolve().name.partition("@v")[2]
    manifest = (module / "releases" / f"cnpg-{version}.yaml").read_text()
    (name,) = re.findall(r"image: (ghcr\.io/\S+)", manifest)
    # The operator offers the instances a manager for each architecture that it finds in /operator.
    manager = f"/operator/manager_{ARCHITECTURES[platform.machine()]}"
    files: dict[str, Content] = {manager: programs() / "cnpg-manager", "/manager": manager}
    return manifest, image(name, files, "65532:65532", ["/manager"])


def postgres_home() -> Path:
    """The directory of the machine's newest PostgreSQL."""
    servers = list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    assert servers, "this test needs the package postgresql of Debian or Ubuntu"
    return max(servers).parents[1]


def postgres_image() -> tuple[str, Path]:
    """The name and archive of an image with the machine's PostgreSQL, as CloudNativePG expects it."""
    home = postgres_home()
    modules = [home / "lib" / f"{name}.so" for name in ("dict_snowball", "libpqwalreceiver", "plpgsql")]
    binaries = [*(home / "bin").iterdir(), *modules, Path("/usr/bin/df")]
    libraries = [library for binary in binaries for library in shared_libraries(binary)]
    directories = (f"/usr/share/postgresql/{home.name}", "/usr/lib/locale/C.utf8", "/usr/share/zoneinfo/Etc")
    data = [path for each in directories for path in Path(each).rglob("*") if path.is_file()]
    files: dict[str, Content] = {str(path): path for path in (*binaries, *libraries, *data)}
    files["/usr/share/zoneinfo/UTC"] = "Etc/UTC"
    files["/etc/passwd"] = b"postgres:x:26:26::/var/lib/postgresql:/bin/sh\n"
    name = f"operators.test/postgresql:{home.name}"
    return name, image(name, files, "26:26", [], path=str(home / "bin"))
