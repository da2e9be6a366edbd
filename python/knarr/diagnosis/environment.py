"""What a container's variables say about other servers, and variables in them that nothing fills in."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final, NamedTuple

from knarr.client.protocol import Object

LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1")
_VARIABLES_MAX: Final = 200  # of a container
_VALUE_LENGTH_MAX: Final = 1024
#: The usual ports of databases and brokers, by the words for them in a URL's scheme or a variable's name.
_DATABASE_PORTS: Final = {
    **dict.fromkeys(("postgres", "postgresql", "pg"), 5432),
    **dict.fromkeys(("mysql", "mariadb"), 3306),
    **dict.fromkeys(("redis", "valkey"), 6379),
    **dict.fromkeys(("mongo", "mongodb"), 27017),
    **dict.fromkeys(("amqp", "rabbitmq"), 5672),
    "memcached": 11211,
}
_HOST_AND_PORT: Final = r"(?P<host>127\.0\.0\.1|[a-z][-a-z0-9]{0,62})(:(?P<port>[0-9]{1,5}))?"
_URL: Final = re.compile(rf"(jdbc:)?(?P<scheme>[a-z]+)(\+\w+)?://([^/@]*@)?{_HOST_AND_PORT}([/?][^@]*)?")
_ADDRESS: Final = re.compile(_HOST_AND_PORT)
_DATABASE_HOST: Final = re.compile(rf"((?:.*_)?(db|database|{'|'.join(_DATABASE_PORTS)})_?)host(name)?", re.IGNORECASE)
_SHELL_VARIABLE: Final = re.compile(r"\$\{([A-Z_][A-Z0-9_]*)(:?[-?][^{}]*)?\}|^\$([A-Z]+(?:_[A-Z0-9]+)+|PORT|PWD)$")
#: Variables whose program is known to fill in `${NAME}` itself.
_TEMPLATE: Final = re.compile(
    r"^(SPRING|QUARKUS|OTEL|LOG4J|LOGGING)_|^PS\d$|(OPTS|OPTIONS|ARGS|CMD|COMMAND|SCRIPT|FORMAT|PATTERN|TEMPLATE)$"
)
_EVALUATES: Final = re.compile(r"\b(eval|envsubst)\b")


class Address(NamedTuple):
    """A host without a domain that a variable names."""

    container: str
    variable: str
    host: str
    port: int  # 0 if it is not known
    is_database: bool  # Otherwise it may be an address for browsers.

    @property
    def possible_ports(self) -> set[int]:
        return {self.port} if self.port else set(_DATABASE_PORTS.values())


class Unfilled(NamedTuple):
    """A reference to another variable that stays in a value as it is."""

    container: str
    variable: str
    name: str  # of the other variable
    is_defined_later: bool  # It has the right form, `$(NAME)`, but that needs an earlier definition.


def read_environment(containers: Iterable[Object]) -> Iterator[Address | Unfilled]:
    for container in containers:
        if container.get("env"):
            yield from addresses(container)
            yield from _unfilled(container)


def _values(container: Object) -> dict[str, str]:
    """The value is "" if it comes from another object, or is a long text."""
    values = {each["name"]: each.get("value") or "" for each in (container.get("env") or ())[:_VARIABLES_MAX]}
    return {name: "" if len(text) > _VALUE_LENGTH_MAX or "\n" in text else text for name, text in values.items()}


def addresses(container: Object) -> Iterator[Address]:
    values = _values(container)
    for name, value in values.items():
        if "://" in value and (url := _URL.fullmatch(value)):
            usual = _DATABASE_PORTS.get(url["scheme"], 0)
            port = int(url["port"] or usual or {"http": 80, "https": 443}.get(url["scheme"], 0))
            if port and "host=" not in value and "socket=" not in value.lower():  # A parameter can override the host.
                yield Address(container["name"], name, url["host"], port, bool(usual))
        elif (variable := _database_variable(name)) and (address := _ADDRESS.fullmatch(value)):
            given = address["port"] or values.get(variable[1] + ("PORT" if name.isupper() else "port"))
            if given is None and not container.get("envFrom"):
                given = str(_DATABASE_PORTS.get(variable[2].lower(), ""))
            port = int(given) if given and re.fullmatch("[0-9]{1,5}", given) else 0
            yield Address(container["name"], name, address["host"], port, True)


@lru_cache(maxsize=1024)
def _database_variable(name: str) -> re.Match[str] | None:
    """Matches the name of a variable with a database's host. MYSQL_ROOT_HOST, which names clients, is not one."""
    return _DATABASE_HOST.fullmatch(name) if len(name) < _VALUE_LENGTH_MAX else None


def _unfilled(container: Object) -> Iterator[Unfilled]:
    values = _values(container)
    if not any("$" in each for each in values.values()) or any(map(_EVALUATES.search, command_words(container))):
        return
    later = set(values)
    for name, value in values.items():
        later.remove(name)
        if (other := shell_variable(value)) and not _TEMPLATE.search(name):
            yield Unfilled(container["name"], name, other, False)
        early = [each for each in re.findall(r"(?<!\$)\$\((\w+)\)", value) if each in later]
        if early and not container.get("envFrom"):  # That may define it, too.
            yield Unfilled(container["name"], name, early[0], True)


def shell_variable(text: str) -> str:
    """The name of the first variable in the text that is written as for Compose or a shell, or ""."""
    match = _SHELL_VARIABLE.search(text[:_VALUE_LENGTH_MAX])
    return (match[1] or match[3]) if match else ""


def command_words(container: Object) -> list[str]:
    return [*container.get("command", ()), *container.get("args", ())]
