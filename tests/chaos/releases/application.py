"""The application, in terms that both a Compose file and manifests can express.

    published port, host name --> web --> db, with a volume
    published port --> front -----^

No server has a graceful shutdown: each exits at once on SIGTERM.
"""

from dataclasses import dataclass, field
from pathlib import Path

from deploy.images.build import find_busybox
from tests.chaos.accidents.api import Object
from tests.chaos.verdicts.applications import Entrance, build_archive

COMPOSE, APPLY = "compose", "apply"
WAYS = (COMPOSE, APPLY)
REPOSITORY, DATABASE_REPOSITORY = "registry.test/shop", "registry.test/database"
FIRST, NEXT = "1", "2"
PART_LABEL = "example.com/part-of"
FIRST_PORT = 21000
PORT_STEP = 2
#: By tag: the variables in which an image differs from the first one.
_IMAGES = {
    FIRST: {},
    NEXT: {},
    "crashing": {"CRASH_SECONDS": "0"},
    "crashing-later": {"CRASH_SECONDS": "60"},
    "needs-key": {"REQUIRED": "API_KEY"},
    "broken-pages": {"PAGE_FILE": "/templates/index.html"},
    "loopback": {"ADDRESS": "127.0.0.1"},
    "slow": {"START_SECONDS": "40"},
    "new-layout": {"DATA_DIR": "/srv/notes"},
}


@dataclass
class Service:
    """port: where the files say that it listens. published: the ports of the nodes that lead there.
    check: the port that its health check asks, or 0."""

    role: str
    env: dict[str, str]
    port: int = 0
    check: int = 0
    tag: str = FIRST
    program: str = ""
    published: list[int] = field(default_factory=list)
    host: str = ""
    replicas: int = 1
    memory_limit_mib: int = 0
    memory_request_mib: int = 0
    user: int = 0
    volume: str = ""
    mount_path: str = "/data"
    is_read_only: bool = False

    @property
    def image(self) -> str:
        return f"{DATABASE_REPOSITORY if self.role == 'store' else REPOSITORY}:{self.tag}"


@dataclass
class Version:
    """forgets_file: the command leaves out the second file, which has the database."""

    front: Service
    web: Service
    db: Service
    migrate: Service | None = None
    forgets_file: bool = False

    @property
    def services(self) -> dict[str, Service]:
        return {name: each for name, each in vars(self).items() if isinstance(each, Service)}


@dataclass(frozen=True)
class Shop:
    """One of many copies that run side by side."""

    way: str
    number: int
    has_traefik: bool = True

    @property
    def name(self) -> str:
        return f"shop{self.number}"

    @property
    def port(self) -> int:
        return FIRST_PORT + PORT_STEP * self.number

    @property
    def host(self) -> str:
        return f"www.{self.name}.test" if self.has_traefik else ""

    @property
    def web_entrances(self) -> list[Entrance]:
        routes = [Entrance(443 if self.way == COMPOSE else 80, self.host)] if self.has_traefik else []
        return [Entrance(self.port), *routes]

    @property
    def entrances(self) -> list[Entrance]:
        return [*self.web_entrances, Entrance(self.port + 1)]

    def first_version(self, *, has_check: bool = True, has_migration: bool = False) -> Version:
        login = {"UPSTREAM": "db:5432", "PASSWORD": "sesame"}
        web = Service("relay", login | {"PORT": "8000"}, 8000, published=[self.port], host=self.host)
        web.check = web.port if has_check else 0
        return Version(
            front=Service("relay", {"PORT": "8080", "UPSTREAM": "web:8000"}, 8080, published=[self.port + 1]),
            web=web,
            db=Service("store", {"PORT": "5432", "PASSWORD": "sesame"}, 5432, check=5432, volume="data"),
            migrate=Service("migrate", dict(login)) if has_migration else None,
        )


def build_images(folder: Path) -> Path:
    """As usual for a database, its images have a shell, and declare the directory of their data as a VOLUME."""
    configs: dict[str, Object] = {}
    for tag, changed in _IMAGES.items():
        variables = {"PATH": "/bin", "DATA_DIR": "/data", "HOME_PAGE": "1", "HEAP_MIB": "24", "RELEASE": tag} | changed
        config = configs[f"{REPOSITORY}:{tag}"] = {"Env": [f"{name}={value}" for name, value in variables.items()]}
        configs[f"{DATABASE_REPOSITORY}:{tag}"] = config | {"Volumes": {variables["DATA_DIR"]: {}}}
    shell = find_busybox()
    assert shell, "the images need a static busybox"
    return build_archive(folder / "shop.tar", configs, Path(shell))
