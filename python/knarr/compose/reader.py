"""Reads a project with Docker's `compose config`, which needs no daemon."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.codec import yaml_load_all

PROGRAMS: Final = (("docker", "compose"), ("docker-compose",))
DEFAULT_FILES: Final = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
INSTALL_HINT: Final = (
    "run `sudo apt-get install docker-compose-v2` on Ubuntu, or `sudo apt-get install docker-compose` on Debian 13; "
    "elsewhere, put the program from https://github.com/docker/compose/releases on your PATH as docker-compose. "
    "Docker itself is not needed"
)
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
        """The project's directory, unless the user has given the name."""
        return None if self.name else self.project_directory().resolve()

    def project_directory(self) -> Path:
        first_file = self.files[0] if self.files else os.environ.get("COMPOSE_FILE", "").partition(os.pathsep)[0]
        if self.directory or first_file:
            return Path(self.directory or os.path.dirname(first_file)).absolute()
        here = Path.cwd()
        return next((each for each in (here, *here.parents) if any(map(Path.is_file, _candidates(each)))), here)


def _candidates(directory: Path) -> list[Path]:
    return [directory / name for name in DEFAULT_FILES]


@dataclass(frozen=True, slots=True)
class Project:
    config: Mapping[str, Any]  # in Compose's canonical form, with the services of the active profiles
    written: Mapping[str, Any]  # the same before variables and env files are filled in; empty if unknown
    inactive: frozenset[str] = frozenset()  # the services of other profiles
    variables: Mapping[str, str] | None = None  # those that secrets and configs name in `environment`
    warnings: Sequence[str] = ()

    @property
    def name(self) -> str:
        return str(self.config["name"])


def read_project(selection: Selection) -> Project:
    """Raises Refusal."""
    text = sys.stdin.buffer.read() if "-" in selection.files else b""
    # Only YAML has the services' extensions, such as x-knarr.
    result = _config(selection, text)
    config = _parse(result)
    unresolved = _config(selection, text, "--no-interpolate")
    every_profile = _config(replace(selection, profiles=["*"]), text, "--services")
    return Project(
        config=config,
        written={} if unresolved.returncode else _parse(unresolved),
        inactive=frozenset(_output(every_profile).split()) - (config.get("services") or {}).keys(),
        variables=_read_variables(selection, config),
        warnings=_messages(result),
    )


def read_project_name(selection: Selection) -> str:
    """Raises Refusal."""
    return selection.name or read_project(selection).name


def _read_variables(selection: Selection, config: Mapping[str, Any]) -> dict[str, str]:
    """Compose prints only the names of these variables. So it gets a file that asks for their values."""
    sources = [each for section in ("secrets", "configs") for each in (config.get(section) or {}).values()]
    names = [each["environment"] for each in sources if each.get("environment")]
    if not names:
        return {}
    question = {"services": {"only": {"image": "none", "environment": names}}}
    asking = replace(selection, files=["-"], name=config["name"], directory=str(selection.project_directory()))
    values = _parse(_config(asking, json.dumps(question).encode()))["services"]["only"]["environment"]
    return {name: value for name, value in values.items() if value is not None}


def _config(selection: Selection, text: bytes, *flags: str) -> subprocess.CompletedProcess[bytes]:
    command = [*find_program(), *selection.flags(), "config", *flags]
    return subprocess.run(command, input=text, capture_output=True, check=False)


@cache
def find_program() -> tuple[str, ...]:
    """The command of Docker Compose 2 or later. Raises Refusal."""
    problem = "it is not installed"
    for command in PROGRAMS:
        try:
            result = subprocess.run([*command, "version", "--short"], capture_output=True, text=True, check=True)
        except (OSError, subprocess.CalledProcessError):
            continue
        if not result.stdout.startswith("1."):
            return command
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
    return dict(_with_single_dollars(yaml_load_all(_output(result))[0]))


def _with_single_dollars(value: Any) -> Any:
    """Compose doubles each `$` in its output, so that it could read that again."""
    if isinstance(value, dict):
        return {_with_single_dollars(key): _with_single_dollars(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_single_dollars(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value


def _messages(result: subprocess.CompletedProcess[bytes]) -> list[str]:
    """The lines of standard error, each once and without its time."""
    messages = []
    for line in filter(None, result.stderr.decode(errors="replace").splitlines()):
        logged = _LOG_LINE.fullmatch(line)
        messages.append(logged[1][1:-1].replace('\\"', '"') if logged else line)
    return list(dict.fromkeys(messages))
