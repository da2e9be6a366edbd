"""Reads a project with Docker's `compose config`, which needs no daemon."""

import json
import os
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from pathlib import Path
from typing import Any, Final, NamedTuple

from knarr.cluster.refusal import Refusal
from knarr.codec import yaml_load_all
from knarr.compose.input_limits import check_inputs
from knarr.files.limits import LimitError, naming_limits
from knarr.kits.system.bounded_read import read_stdin
from knarr.kits.system.presence import is_file

PROGRAMS: Final = (("docker", "compose"), ("docker-compose",))
DEFAULT_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
INSTALL_HINT: Final = (
    "run `sudo apt-get install docker-compose-v2` on Ubuntu, or `sudo apt-get install docker-compose` on Debian 13; "
    "elsewhere, put the program from https://github.com/docker/compose/releases on your PATH as docker-compose. "
    "Docker itself is not needed"
)
#: From this release on, `config` omits `create_host_path: true`. Earlier releases omit `false`.
_CREATES_BY_DEFAULT_SINCE: Final = 5
_LOG_LINE: Final = re.compile(r'time="[^"]*" level=\w+ msg=(".*")')


@dataclass(frozen=True, slots=True)
class Selection:
    """Which project to read. The fields mean the same as Docker Compose's flags."""

    files: Sequence[str] = ()
    name: str = ""
    profiles: Sequence[str] = ()
    env_files: Sequence[str] = ()
    directory: str = ""

    def flags(self) -> list[str]:
        return [
            *(f"--file={each}" for each in self.files),
            *(f"--profile={each}" for each in self.profiles),
            *(f"--env-file={each}" for each in self.env_files),
            *([f"--project-name={self.name}"] if self.name else []),
            *([f"--project-directory={self.directory}"] if self.directory else []),
        ]

    def naming_directory(self) -> Path | None:
        """The directory that the project may be named after; None if the user has given a project name."""
        return None if self.name else self.project_directory().resolve()

    def project_directory(self) -> Path:
        first_file = self.files[0] if self.files else os.environ.get("COMPOSE_FILE", "").partition(os.pathsep)[0]
        if self.directory or first_file:
            return Path(self.directory or os.path.dirname(first_file)).absolute()
        here = Path.cwd()
        return next((each for each in (here, *here.parents) if any(map(is_file, _candidates(each)))), here)

    def paths(self) -> list[Path]:
        """The Compose files that can be found from the flags, the environment and the default file names."""
        named = self.files or list(filter(None, os.environ.get("COMPOSE_FILE", "").split(os.pathsep)))
        if named:
            return [Path(each).resolve() for each in named if each != "-"]
        main = next(filter(is_file, _candidates(self.project_directory())), None)
        if main is None:
            return []
        overrides = (main.with_suffix(f".override{suffix}") for suffix in (".yml", ".yaml"))
        return [each.resolve() for each in (main, *overrides) if is_file(each)]


def _candidates(directory: Path) -> list[Path]:
    return [directory / name for name in DEFAULT_FILES]


@dataclass(frozen=True)
class Project:
    config: Mapping[str, Any]  # in Compose's canonical form, with the services of the active profiles
    written: Mapping[str, Any]  # the configuration before variables and env files are filled in; empty if unknown
    inactive: frozenset[str] = frozenset()  # the services of other profiles
    variables: Mapping[str, str] | None = None  # the variables that secrets and configs get via `environment`
    warnings: Sequence[str] = ()
    files: Sequence[Path] = ()
    every_profile: Mapping[str, Any] = field(default_factory=dict)  # `config` with all services; empty if unknown

    @property
    def name(self) -> str:
        return str(self.config["name"])

    @cached_property
    def written_configs(self) -> frozenset[str | None]:
        """The contents of the configs, as the Compose files have them."""
        return frozenset(each.get("content") for each in (self.written.get("configs") or {}).values())


def read_project(selection: Selection, services: Sequence[str] = ()) -> Project:
    """Read a project. services: the services that the user has named. Their profiles become active. Raises Refusal."""
    text = read_stdin() if "-" in selection.files else b""
    try:
        check_inputs(selection.paths(), text, selection.env_files, selection.project_directory())
    except LimitError as error:
        raise Refusal(str(error)) from None
    every_profile = replace(selection, profiles=["*"])
    titles = frozenset(_output(_config(every_profile, text, "--services")).split())
    if unknown := [each for each in services if each not in titles]:
        raise Refusal(f"no such service: {unknown[0]}", f"the project has {', '.join(sorted(titles))}")
    # Read YAML rather than JSON, because only the YAML output has the services' extensions, such as x-knarr.
    result = _config(selection, text)
    config = _parse(result)
    has_all = titles <= (config.get("services") or {}).keys()
    whole = result if has_all else _config(every_profile, text)
    if hidden := set(services) - (config.get("services") or {}).keys():
        selection = _with_profiles_of(hidden, selection, config, _parse(whole))
        result = _config(selection, text)
        config = _parse(result)
    unresolved = _config(selection, text, "--no-interpolate")
    return Project(
        config=_normalized(config),
        written={} if unresolved.returncode else _parse(unresolved),
        inactive=titles - (config.get("services") or {}).keys(),
        variables=_read_variables(selection, config),
        warnings=_messages(result),
        files=selection.paths(),
        every_profile={} if whole.returncode else _normalized(_parse(whole)),
    )


def _with_profiles_of(
    titles: set[str], selection: Selection, active: Mapping[str, Any], whole: Mapping[str, Any]
) -> Selection:
    """A copy of the selection that also activates the profiles of the given services.

    The profiles of the services that are already active are added too, because --profile overrides COMPOSE_PROFILES.
    """
    profiles = [
        profile
        for title in sorted(titles | (active.get("services") or {}).keys())
        for profile in whole["services"][title].get("profiles") or ()
    ]
    return replace(selection, profiles=list(dict.fromkeys([*selection.profiles, *profiles])))


def _normalized(config: dict[str, Any]) -> dict[str, Any]:
    """Convert the output of an earlier Compose release to the equivalent output of Compose 5."""
    for service in (config.get("services") or {}).values():
        if not service.get("networks") and not service.get("network_mode"):
            service["networks"] = {"default": None}
        if find_program().major_version < _CREATES_BY_DEFAULT_SINCE:
            for options in _bind_options(service):
                options.setdefault("create_host_path", False)
    return config


def _bind_options(service: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    return (each["bind"] for each in service.get("volumes") or () if each["type"] == "bind" and "bind" in each)


def read_project_name(selection: Selection) -> str:
    """The name that the user has given, or else the name that Compose gives the project. Raises Refusal."""
    return selection.name or read_project(selection).name


def _read_variables(selection: Selection, config: Mapping[str, Any]) -> dict[str, str]:
    """Read the values of the environment variables that secrets and configs refer to.

    Compose prints only the variables' names. To get the values, Compose is run on an extra file that uses them.
    """
    sources = [each for section in ("secrets", "configs") for each in (config.get(section) or {}).values()]
    names = [each["environment"] for each in sources if each.get("environment")]
    if not names:
        return {}
    question = {"services": {"only": {"image": "none", "environment": names}}}
    asking = replace(selection, files=["-"], name=config["name"], directory=str(selection.project_directory()))
    values = _parse(_config(asking, json.dumps(question).encode()))["services"]["only"]["environment"]
    return {name: value for name, value in values.items() if value is not None}


def _config(selection: Selection, text: bytes, *flags: str) -> subprocess.CompletedProcess[bytes]:
    command = [*find_program().command, *selection.flags(), "config", *flags]
    return subprocess.run(command, input=text, capture_output=True, check=False)


class Program(NamedTuple):
    command: tuple[str, ...]
    major_version: int


@cache
def find_program() -> Program:
    """Docker Compose 2 or later. Raises Refusal."""
    problem = "it is not installed"
    for command in PROGRAMS:
        try:
            result = subprocess.run([*command, "version", "--short"], capture_output=True, text=True, check=True)
        except OSError, subprocess.CalledProcessError:
            continue
        number = re.match(r"v?([0-9]+)\.", result.stdout)
        major_version = int(number[1]) if number else _CREATES_BY_DEFAULT_SINCE  # A build from source says `dev`.
        if major_version > 1:
            return Program(command, major_version)
        problem = f"only version {result.stdout.strip()} is installed"
    raise Refusal(f"knarr reads Compose files with Docker Compose 2 or later, and {problem}", INSTALL_HINT)


def _output(result: subprocess.CompletedProcess[bytes]) -> str:
    if result.returncode == 0:
        return result.stdout.decode(errors="replace")
    message = "\n  ".join(_messages(result)) or f"it ended with code {result.returncode}"
    if "no configuration file provided" in message:
        raise Refusal("there is no compose.yaml here", "change to the project's directory, or name the file with -f")
    raise Refusal(f"Docker Compose cannot read the project: {message}")


def _parse(result: subprocess.CompletedProcess[bytes]) -> dict[str, Any]:
    try:
        with naming_limits():
            config = yaml_load_all(_output(result))[0]
    except LimitError as error:
        raise Refusal(f"the project cannot be read: {error}") from None
    return dict(_with_single_dollars(config))


def _with_single_dollars(value: Any) -> Any:
    """Undo the doubling of each `$`, which Compose applies so that it could read its own output again."""
    if isinstance(value, dict):
        return {_with_single_dollars(key): _with_single_dollars(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_single_dollars(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value


def _messages(result: subprocess.CompletedProcess[bytes]) -> list[str]:
    """The lines of standard error, without duplicates and timestamps."""
    messages = []
    for line in filter(None, result.stderr.decode(errors="replace").splitlines()):
        logged = _LOG_LINE.fullmatch(line)
        messages.append(logged[1][1:-1].replace('\\"', '"') if logged else line)
    return list(dict.fromkeys(messages))
