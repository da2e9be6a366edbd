"""Twenty common causes of bad releases, some in several forms, and what a user may expect of each."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from tests.chaos.releases.application import NEXT, Version

TEBIBYTE_MIB = 1 << 20
INGRESS_PORT = 80


class Expected(Enum):
    """No record is ever lost. Unless it is said here, the command exits with 1, and the earlier version is back."""

    UNNOTICED = "no request fails, and the database keeps running"
    BACK_SOON = "only time shows the fault, and requests fail for at most 15 s; the database keeps running"
    DATABASE_BACK_SOON = "only a start of the database shows the fault, and requests fail for at most 15 s"
    DATABASE_UNDONE = "the new database may have written, so the release stays until the printed `knarr undo`"
    RELEASED = "it is no fault: the command exits with 0, the new version serves, and no request fails"


@dataclass(frozen=True)
class Cause:
    """name: CAUSE or CAUSE/FORM. clue: a pattern in the command's output, so that no other fault passes for this one.
    has_check, has_migration: describe the earlier version too."""

    name: str
    clue: str
    change: Callable[[Version], object]
    expected: Expected = Expected.UNNOTICED
    has_check: bool = True
    has_migration: bool = False
    watch_seconds: int | None = None
    timeout_seconds: int | None = None


def _web(**fields: object) -> Callable[[Version], None]:
    return lambda version: vars(version.web).update(fields)


def _db(**fields: object) -> Callable[[Version], None]:
    return lambda version: vars(version.db).update(fields)


def _with_new_database(change: Callable[[Version], object]) -> Callable[[Version], None]:
    """The release also has a good change to the database, which must not begin."""

    def both(version: Version) -> None:
        version.db.tag = NEXT
        change(version)

    return both


def _failing_migration(version: Version) -> None:
    assert version.migrate
    version.web.tag = NEXT
    version.migrate.tag = "crashing"


def _wrong_password(version: Version) -> None:
    for service in filter(None, (version.web, version.migrate)):
        service.tag = NEXT
        service.env["PASSWORD"] = "seasame"


def _program_on_other_port(version: Version) -> None:
    version.web.env["PORT"] = "8001"
    version.web.check = 8001


def _forgotten_file(version: Version) -> None:
    version.web.tag = NEXT
    version.forgets_file = True


def _taken_port(version: Version) -> None:
    version.web.published.append(INGRESS_PORT)


def _mistyped_host(version: Version) -> None:
    version.web.host = version.web.host.replace("www", "wwww")


#: The slow ones come first, so that the others run meanwhile.
CAUSES = (
    Cause("wrong-check", "fails its readiness probe", _web(tag=NEXT, check=8001), timeout_seconds=90),
    Cause("loopback", "127.0.0.1:8000", _web(tag="loopback"), timeout_seconds=90),
    Cause("loopback/no-check", "127.0.0.1:8000", _web(tag="loopback"), has_check=False),
    Cause("slow-start", "is up|release works", _web(tag="slow"), Expected.RELEASED, has_check=False),
    Cause("crash", "with code 3", _web(tag="crashing")),
    Cause("crash/no-check", "with code 3", _web(tag="crashing"), has_check=False),
    Cause("missing-variable", "API_KEY is not set", _web(tag="needs-key")),
    Cause("pages-500", "status 500", _web(tag="broken-pages")),
    Cause("failed-migration", "with code 3", _failing_migration, has_migration=True),
    Cause("wrong-password", "status 500", _wrong_password),
    Cause("wrong-password/migration", "with code 1", _wrong_password, has_migration=True),
    Cause("wrong-port", "port 8001", _web(port=8001)),
    Cause("wrong-port/program", "nothing listens on port 8000", _program_on_other_port),
    Cause("memory-limit", "out of memory|code 137", _web(memory_limit_mib=16)),
    Cause("late-crash", "after its start", _web(tag="crashing-later"), Expected.BACK_SOON, watch_seconds=120),
    Cause("memory-limit/db", "out of memory|code 137", _db(memory_limit_mib=16), Expected.DATABASE_BACK_SOON),
    Cause("wrong-command", r"/ap\b", _web(program="/ap")),
    Cause("wrong-command/db", "no command /ap", _db(program="/ap")),
    Cause("wrong-tag", "cannot pull .*lastest", _with_new_database(_web(tag="lastest"))),
    Cause("wrong-tag/db", "cannot pull .*lastest", _db(tag="lastest")),
    Cause("unwritable-volume", "no longer write", _db(is_read_only=True)),
    Cause("unwritable-volume/user", "status 500", _db(user=1000), Expected.DATABASE_UNDONE),
    Cause("data-off-volume", "no longer has the volume data", _db(mount_path="/var/lib/data")),
    Cause("data-off-volume/image", "/srv/notes, which starts empty", _db(tag="new-layout")),
    Cause("renamed-volume", "no longer has the volume data|claim .*data is deleted", _db(volume="db-data")),
    Cause("forgotten-file", "also read .*production.yaml|claim .*data is deleted", _forgotten_file),
    Cause("taken-port", "port 80 is taken", _with_new_database(_taken_port)),
    Cause("mistyped-host", "no longer has this host", _with_new_database(_mistyped_host)),
    Cause("no-room", "Insufficient memory", _with_new_database(_web(memory_request_mib=TEBIBYTE_MIB))),
    Cause("no-room/db", "Insufficient memory", _db(memory_request_mib=TEBIBYTE_MIB)),
)


def select(names: list[str]) -> list[Cause]:
    """A cause's name selects all its forms. Raises KeyError."""
    known = {name for each in CAUSES for name in (each.name, each.name.partition("/")[0])}
    for name in set(names) - known:
        raise KeyError(name)
    return [each for each in CAUSES if not names or {each.name, each.name.partition("/")[0]} & set(names)]
