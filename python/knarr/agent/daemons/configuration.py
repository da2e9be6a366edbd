"""Keeps containerd up to date with the programs and drop-ins on disk. Drop-ins that break containerd are skipped."""

import asyncio
import json
import subprocess
import tempfile
import tomllib
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypedDict

from knarr.kits.system.load import stretch
from knarr.kits.system.paths import find_program, short_id, write_atomic
from knarr.kits.system.presence import glob

from ..errors import AgentError
from ..host.files import stamp
from ..host.programs import RUNC_PROGRAMS, require_working_program
from ..runtime.disk import read_state
from . import drop_ins
from .drop_ins import Table

TRUST_STORES = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem")
CONFIG = "agent/containerd/config.toml"
RECORD = "agent/containerd/drop-ins.json"
DUMP_SECONDS = 120.0

Texts = Mapping[str, str]
"""The contents of drop-ins by their file names."""


class _Record(TypedDict):
    """The content of RECORD."""

    accepted: Texts
    rejected: Mapping[str, str]  # why each drop-in was rejected; the key is a hash of its name and text


@dataclass
class Configuration:
    data_dir: Path
    binary: str
    base: Callable[[], str]  # Renders knarr's own settings.
    # Takes the text of a config.toml and an id for it, and runs containerd with that text. A containerd that was
    # started with the same id keeps running. Raises AgentError.
    run: Callable[[str, str], Awaitable[None]]
    try_pod: Callable[[], Awaitable[str]]  # Returns why no pod starts, or "".
    plugin_directory: Callable[[], str]  # returns the CNI plugins' directory, the only part of `base` that changes
    active: Table = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    applied_inputs: object = None
    _named: dict[str, str] = field(default_factory=dict)  # the stamps of the files that drop-ins depend on

    def inputs(self) -> object:
        """A value that changes when `apply` must run again. Blocks."""
        return self._direct_inputs(), {name: _stamp_of(name) for name in self._named}

    def _direct_inputs(self) -> object:
        stamps = {path.name: stamp(path) for path in drop_ins.files(self.data_dir)}
        return self._host_stamps(), self.plugin_directory(), drop_ins.installed_handlers(), stamps

    def _host_stamps(self) -> list[str]:
        """Return the stamps of the programs and trust stores that containerd reads only once. These include the shim
        and runc, because containerd remembers the shim's path and runc's features."""
        return [_stamp_of(name) for name in (self.binary, *RUNC_PROGRAMS, *TRUST_STORES)]

    async def apply(self, is_running: bool) -> None:
        """Start or restart containerd as needed. Raises AgentError if containerd fails even without drop-ins."""
        inputs = await asyncio.to_thread(self._direct_inputs)
        self._named = {}
        saved = self._read_record()
        if is_running and (obstacle := await asyncio.to_thread(self.restart_obstacle)):
            self.active = self._last_config()
            self.problems = [f"containerd is not restarted: {obstacle}"]
        else:
            texts, errors = await asyncio.to_thread(self._read)
            chosen, errors = await self._choose(saved["accepted"], texts, errors)
            await self._run(chosen)
            self.problems = self._describe(errors) + await asyncio.to_thread(self._ignored_keys, chosen)
            rejected = {short_id(name, texts[name]): errors[name] for name in errors.keys() & texts.keys()}
            record = _Record(accepted=chosen, rejected=rejected)
            if record != saved:
                write_atomic(self.data_dir / RECORD, json.dumps(record).encode(), 0o600)
        self.applied_inputs = inputs, self._named

    def restart_obstacle(self) -> str:
        """Why a new containerd would not start or would lose containers, or "". Blocks."""
        in_use = _programs_with_containers(drop_ins.handlers(self._last_config()).values())
        self._named |= {name: _stamp_of(name) for name in in_use}
        try:
            for name in dict.fromkeys((*RUNC_PROGRAMS, *in_use)):
                require_working_program(name)
            self._dump(self._merge({}))
        except (ValueError, AgentError) as error:
            return str(error)
        return ""

    def require_default_runtime(self) -> None:
        """Raises AgentError if a new containerd would lose the pods that have no RuntimeClass. Blocks."""
        for name in _programs_with_containers([drop_ins.default_handler(self._last_config())]):
            require_working_program(name, "install it again; containerd needs it to find the running containers")

    def _last_config(self) -> Table:
        """The configuration with which containerd last started, even if an earlier agent started it."""
        try:
            config = self.active or tomllib.loads(drop_ins.read(self.data_dir / CONFIG))
            drop_ins.programs(drop_ins.default_handler(config))  # Fails if the file is truncated.
            return config
        except OSError, ValueError, KeyError:
            return self._merge({})

    def _read_record(self) -> _Record:
        return read_state(self.data_dir / RECORD) or _Record(accepted={}, rejected={})

    def validate(self) -> list[str]:
        """Check the drop-ins without starting containerd. Returns their mistakes, including those that `apply` has
        found earlier. Blocks."""
        texts, errors = self._read()
        valid: dict[str, str] = {}
        rejected = self._read_record()["rejected"]
        for name, text in texts.items():
            if why := rejected.get(short_id(name, text)):
                errors[name] = why
                continue
            try:
                self._dump(self._merge(valid | {name: text}))
                valid[name] = text
            except ValueError as error:
                errors[name] = str(error)
        return self._describe(errors) + self._ignored_keys(valid) + drop_ins.usable_handlers(self._merge(valid))[1]

    def _read(self) -> tuple[dict[str, str], dict[str, str]]:
        """Return the texts of the drop-ins, and the errors of those that cannot be parsed."""
        texts = {}
        errors = {}
        for path in drop_ins.files(self.data_dir):
            try:
                drop_ins.parse(text := drop_ins.read(path))
                texts[path.name] = text
            except (OSError, ValueError) as error:
                errors[path.name] = str(error)
        return texts, errors

    async def _choose(self, accepted: Texts, texts: Texts, errors: dict[str, str]) -> tuple[Texts, dict[str, str]]:
        """Return the drop-ins that work, and the problems of the others. If an edit has broken a file, the last
        accepted version of that file is used."""
        chosen = {name: text for name, text in accepted.items() if name in texts or name in errors}
        if not (wanted := {**chosen, **texts}) or not await self._failure(wanted):
            return wanted, errors
        if chosen and await self._failure(chosen):
            chosen = {}
        # Skip the trial pod if it fails even without drop-ins, because its failure then says nothing about a drop-in.
        with_pod = bool(chosen) or not await self._failure({})
        for name, text in sorted(wanted.items() - chosen.items()):
            if why := await self._failure(chosen | {name: text}, with_pod):
                errors.setdefault(name, why)
            else:
                chosen[name] = text
        return chosen, errors

    async def _failure(self, texts: Texts, with_pod: bool = True) -> str:
        """Try these drop-ins. Returns why they do not work, or ""."""
        try:
            config = self._merge(texts)
            for handler in drop_ins.handlers(config).values():
                for name in (*drop_ins.programs(handler), str(handler.get("base_runtime_spec", ""))):
                    self._named.setdefault(name, _stamp_of(name))
            await asyncio.to_thread(self._dump, config)
            await self._run(texts)
        except ValueError as error:
            return str(error)
        except AgentError as error:
            return f"containerd does not start with it: {error.hint or error.message}"
        if with_pod and (why := await self.try_pod()):
            return f"no pod starts with it: {why}"
        return ""

    def _merge(self, texts: Texts) -> Table:
        return drop_ins.merge(self.base(), drop_ins.installed_handlers(), (texts[name] for name in sorted(texts)))

    async def _run(self, texts: Texts) -> None:
        config = self._merge(texts)
        text = f"# knarr overwrites this file. Put your settings into ../../{drop_ins.DIRECTORY}/*.toml.\n"
        text += drop_ins.to_toml(config)
        specs = [stamp(str(each.get("base_runtime_spec", ""))) for each in drop_ins.handlers(config).values()]
        await self.run(text, short_id(text, *self._host_stamps(), *specs))
        self.active = config

    def _dump(self, config: Table) -> str:
        """Return the configuration as the installed containerd understands it. Blocks. Raises ValueError."""
        try:
            with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
                file.write(drop_ins.to_toml(config) + "\n")
                file.flush()
                command = [find_program(self.binary) or self.binary, "--config", file.name, "config", "dump"]
                done = subprocess.run(
                    command, capture_output=True, errors="replace", timeout=stretch(DUMP_SECONDS), check=False
                )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise ValueError(str(error)) from None
        if done.returncode:
            raise ValueError(done.stderr.strip().rpartition("\n")[2] or f"containerd exits with {done.returncode}")
        return done.stdout

    def _ignored_keys(self, texts: Texts) -> list[str]:
        problems = []
        with suppress(ValueError):  # Some versions print TOML that only they can read.
            dump = self._dump(self._merge(texts)) if texts else ""
            for name, text in texts.items():
                if keys := drop_ins.unknown_keys(text, dump, self.base()):
                    problems.append(f"{drop_ins.DIRECTORY}/{name}: this containerd ignores {', '.join(keys)}")
        return problems

    @staticmethod
    def _describe(errors: Mapping[str, str]) -> list[str]:
        return [f"{drop_ins.DIRECTORY}/{name} is not applied: {why}" for name, why in sorted(errors.items())]


def _programs_with_containers(handlers: Iterable[Table]) -> list[str]:
    """The runtime programs, such as runc, that have containers.

    These programs must work when containerd starts. If a program cannot list a container's processes then, containerd
    abandons the container.
    """
    return [
        drop_ins.programs(each)[-1]
        for each in handlers
        if (root := each.get("options", {}).get("Root")) and any(glob(Path(root), "k8s.io/*"))
    ]


def _stamp_of(name: str) -> str:
    return stamp(name if "/" in name else find_program(name))
