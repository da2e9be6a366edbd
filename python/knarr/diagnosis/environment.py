"""Searches a container's environment variables for the addresses of other servers, and for unexpanded references."""

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final, Literal, NamedTuple

from knarr.client.protocol import Object

LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1")
DOCKER_HOST: Final = "host.docker.internal"
_VARIABLES_MAX: Final = 200  # the maximum number of variables per container
_VALUE_LENGTH_MAX: Final = 1024
#: The usual port of each database or broker. A key is a word that appears in a URL's scheme or a variable's name.
_DATABASE_PORTS: Final = {
    **dict.fromkeys(("postgres", "postgresql", "pg"), 5432),
    **dict.fromkeys(("mysql", "mariadb"), 3306),
    **dict.fromkeys(("redis", "valkey"), 6379),
    **dict.fromkeys(("mongo", "mongodb"), 27017),
    **dict.fromkeys(("amqp", "rabbitmq"), 5672),
    "memcached": 11211,
}
_HOST_AND_PORT: Final = r"(?P<host>127\.0\.0\.1|host\.docker\.internal|[a-z][-a-z0-9]{0,62})(:(?P<port>[0-9]{1,5}))?"
_URL: Final = re.compile(rf"(jdbc:)?(?P<scheme>[a-z]+)(\+\w+)?://([^/@]*@)?{_HOST_AND_PORT}([/?][^@]*)?")
_ADDRESS: Final = re.compile(_HOST_AND_PORT)
_DATABASE_HOST: Final = re.compile(rf"((?:.*_)?(db|database|{'|'.join(_DATABASE_PORTS)})_?)host(name)?", re.IGNORECASE)
_SHELL_VARIABLE: Final = re.compile(r"\$\{([A-Z_][A-Z0-9_]*)(:?[-?][^{}]*)?\}|^\$([A-Z]+(?:_[A-Z0-9]+)+|PORT|PWD)$")
#: Matches the variables in which the application is known to expand `${NAME}` itself.
_TEMPLATE: Final = re.compile(
    r"^(SPRING|QUARKUS|OTEL|LOG4J|LOGGING)_|^PS\d$|(OPTS|OPTIONS|ARGS|CMD|COMMAND|SCRIPT|FORMAT|PATTERN|TEMPLATE)$"
)
#: Matches the variables that the node may set in a pod for each Service (service links).
_SERVICE_LINK: Final = re.compile(r"_(SERVICE_HOST|PORT)(_|$)")
_EXTENDS_PATH: Final = re.compile(r"(^|:)\$\{?[A-Z_]*PATH\}?(:|$)")
_EVALUATES: Final = re.compile(r"\b(eval|envsubst)\b")


class Address(NamedTuple):
    """A host in an environment variable. The host is either a name without a domain, or `host.docker.internal`."""

    container: str
    variable: str
    host: str
    port: int  # 0 if the port is not known
    is_database: bool  # If False, the address may be meant for browsers instead of the pod.

    @property
    def possible_ports(self) -> set[int]:
        return {self.port} if self.port else set(_DATABASE_PORTS.values())


class UnexpandedVariable(NamedTuple):
    """An unexpanded reference to another variable. The referenced name is left out, because it may be a password."""

    container: str
    variable: str
    kind: Literal["shell", "path", "later", "undefined"]  # The last two have the right form, `$(NAME)`.


def read_environment(spec: Object, containers: Iterable[Object]) -> Iterator[Address | UnexpandedVariable]:
    for container in containers:
        if container.get("env"):
            yield from (each for each in addresses(container) if not has_own_lookup(spec, each.host))
            yield from _unexpanded_variables(container)


def has_own_lookup(spec: Object, host: str) -> bool:
    """Whether a pod may find this host without the cluster's DNS."""
    if host in LOOPBACK_HOSTS:
        return False
    aliases = (name for each in spec.get("hostAliases") or () for name in each.get("hostnames") or ())
    return spec.get("dnsPolicy") == "None" or host in aliases


def _values(container: Object) -> dict[str, str]:
    """A container's variables. A value is "" if it comes from another object, or is a long text."""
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
        elif value.partition(":")[0] == DOCKER_HOST and name.upper().endswith(("HOST", "ADDR", "ADDRESS", "SERVER")):
            yield Address(container["name"], name, DOCKER_HOST, 0, False)


@lru_cache(maxsize=1024)
def _database_variable(name: str) -> re.Match[str] | None:
    """Matches the name of a variable with a database's host. MYSQL_ROOT_HOST, which names clients, does not match."""
    return _DATABASE_HOST.fullmatch(name) if len(name) < _VALUE_LENGTH_MAX else None


def _unexpanded_variables(container: Object) -> Iterator[UnexpandedVariable]:
    values = _values(container)
    if not any("$" in each for each in values.values()) or any(map(_EVALUATES.search, command_words(container))):
        return
    names = [each["name"] for each in container["env"]]
    later = set(values)
    for name, value in values.items():
        later.remove(name)
        is_template = _TEMPLATE.search(name)
        if name.endswith("PATH") and _EXTENDS_PATH.search(value):
            yield UnexpandedVariable(container["name"], name, "path")
        elif shell_variable(value) and not is_template:
            yield UnexpandedVariable(container["name"], name, "shell")
        if container.get("envFrom"):  # `envFrom` may define any variable.
            continue
        used = re.findall(r"(?<!\$)\$\((\w+)\)", value)
        if later.intersection(used):
            yield UnexpandedVariable(container["name"], name, "later")
        elif not is_template and any(_is_undefined(each, name, names) for each in used):
            yield UnexpandedVariable(container["name"], name, "undefined")


def _is_undefined(used: str, user: str, names: list[str]) -> bool:
    """Whether the variable `used` is undefined. user: the variable that refers to `used`.

    Only upper-case names count, because `$(word)` in lower case may be a shell's command substitution.
    """
    definitions = names.count(used) - (used == user)
    return used.isupper() and not definitions and not _SERVICE_LINK.search(used)


def shell_variable(text: str) -> str:
    """The name in the text's first Compose-style or shell-style variable reference, or ""."""
    match = _SHELL_VARIABLE.search(text[:_VALUE_LENGTH_MAX])
    return (match[1] or match[3]) if match else ""


def command_words(container: Object) -> list[str]:
    return [*container.get("command", ()), *container.get("args", ())]
