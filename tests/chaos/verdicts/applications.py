"""The three applications, and their images. Several copies of each run side by side."""

import subprocess
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from string import Template
from typing import NamedTuple

import yaml
from knarr.kits.oci import Archive, add_directory, add_file

from tests.chaos.accidents.api import Object

SHOP, NOTES, BLOG = "shop", "notes", "blog"
IMAGE, NEXT_IMAGE = "registry.test/app:1", "registry.test/app:2"
OWNER_LABEL = "example.com/copy"
FIRST_PORT = 20000
PORT_STEP = 4  # A changed port is never that of another copy.
# What the unchanged programs call, where they keep their records, and where they listen.
KNOWN_SUBJECTS = frozenset({"api:80", "db:5432", "/data", "/srv/notes"})
KNOWN_PORTS = {"site": 8080, "api": 9000, "db": 5432, "notes": 3000, "web": 8000}
HERE = Path(__file__).parent


class Entrance(NamedTuple):
    """It is open at the address of each node."""

    port: int
    host: str = ""


@dataclass(frozen=True)
class Copy:
    application: str
    number: int

    @property
    def name(self) -> str:
        """The name of its namespace. Its number is even, so that a typo never names another copy."""
        return f"{self.application}{2 * self.number}"

    @property
    def port(self) -> int:
        return FIRST_PORT + PORT_STEP * self.number

    @property
    def is_compose(self) -> bool:
        return self.application == BLOG

    @property
    def entrances(self) -> list[Entrance]:
        return {
            SHOP: [Entrance(80, f"www.{self.name}.test"), Entrance(80, f"api.{self.name}.test")],
            NOTES: [Entrance(self.port)],
            BLOG: [Entrance(443, f"www.{self.name}.test"), Entrance(self.port)],
        }[self.application]

    def documents(self) -> list[Object]:
        """The manifests, or the Compose file alone. Each call returns new objects."""
        text = Template((HERE / f"{self.application}.yaml").read_text()).substitute(NAME=self.name, PORT=self.port)
        documents = list(yaml.load_all(text, yaml.CSafeLoader))
        for each in () if self.is_compose else documents:
            each["metadata"].setdefault("labels", {})[OWNER_LABEL] = self.name
        return documents


def build_images(folder: Path) -> Path:
    """An archive with two good releases of app.c."""
    configs = {name: {"Env": ["DATA_DIR=/data", "LINGER=8", f"RELEASE={name}"]} for name in (IMAGE, NEXT_IMAGE)}
    return build_archive(folder / "app.tar", configs)


def build_archive(path: Path, configs: Mapping[str, Object], shell: Path | None = None) -> Path:
    """Images of app.c. configs: by the name of each image. shell: a static program to add as /bin/sh."""
    program = path.with_suffix("")
    # The linker warns that a static program resolves only by files and DNS.
    subprocess.run(
        ["cc", "-std=gnu2x", "-static", "-s", "-pthread", "-o", program, HERE / "app.c"],
        check=True,
        capture_output=True,
    )

    def fill(tar: tarfile.TarFile) -> None:
        add_file(tar, "app", program.read_bytes())
        for name in ("data", "srv", "srv/notes"):
            add_directory(tar, name, 0o777)
        if shell:
            add_directory(tar, "bin")
            add_file(tar, "bin/sh", shell.read_bytes())

    archive = Archive()
    layer = archive.layer(fill)
    for name, config in configs.items():
        archive.image(name, [layer], Entrypoint=["/app"], **config)
    archive.write(path)
    return path
