"""Merges the user's drop-in files and the host's other runtimes into containerd's configuration.

containerd's own `imports` are not used, because up to 1.7 an imported file replaces a plugin's whole table.
Sources: containerd's plugins/cri/*/plugin.go for format 3, and serviceMigrate in cmd/containerd/server/config for
format 4; NVIDIA's container toolkit; kata-deploy.
"""

import json
import os
import re
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.paths import find_program
from knarr.kits.system.presence import glob, is_file
from knarr.kits.text.decoding import decode_text

Table = dict[str, Any]
Key = tuple[str, ...]

DIRECTORY = "containerd.d"
CRI = ("plugins", "io.containerd.grpc.v1.cri")
RUNTIMES = (*CRI, "containerd", "runtimes")
RUNC_TYPE = "io.containerd.runc.v2"
INSTALLER_DIRECTORIES = ("/usr/local/nvidia/toolkit", "/opt/kata/bin", "/opt/kata/runtime-rs/bin")
"""NVIDIA's operator and Kata put their programs here, outside PATH. Kata 4 uses the last one."""
_IMAGES = ("plugins", "io.containerd.cri.v1.images")
_SERVER = "io.containerd.server.v1."
_MOVED_SINCE_FORMAT_2: dict[Key, Key] = {
    ("plugins", "io.containerd.cri.v1.runtime"): CRI,
    (*_IMAGES, "pinned_images", "sandbox"): (*CRI, "sandbox_image"),
    **{
        (*_IMAGES, name): (*CRI, "containerd", name)
        for name in ("snapshotter", "disable_snapshot_annotations", "discard_unpacked_layers")
    },
    **{
        (*_IMAGES, name): (*CRI, name)
        for name in (
            "registry",
            "image_decryption",
            "max_concurrent_downloads",
            "image_pull_progress_timeout",
            "image_pull_with_sync_fs",
            "stats_collect_period",
        )
    },
    **{("plugins", _SERVER + name): (name,) for name in ("debug", "grpc", "metrics", "ttrpc")},
    **{
        ("plugins", f"{_SERVER}grpc-tcp", name): ("grpc", f"tcp_{name}")
        for name in ("address", "tls_ca", "tls_cert", "tls_key", "tls_common_name")
    },
    ("plugins", "io.containerd.metrics.v1.grpc-prometheus", "grpc_histogram"): ("metrics", "grpc_histogram"),
}
_CGROUP_DRIVER = (*RUNTIMES, "runc", "options", "SystemdCgroup")
_RESERVED: tuple[Key, ...] = (
    ("root",),
    ("state",),
    ("imports",),
    ("grpc", "address"),
    ("ttrpc", "address"),
    *((*CRI, name) for name in ("sandbox_image", "stream_server_address", "enable_tls_streaming")),
    *((*CRI, "cni", name) for name in ("bin_dir", "bin_dirs", "conf_dir")),
    (*CRI, "registry", "config_path"),
    (*CRI, "containerd", "snapshotter"),
    (*RUNTIMES, "runc", "options", "Root"),
)
"""The agent or the running pods depend on these."""


def files(data_dir: Path) -> list[Path]:
    return sorted(glob(data_dir / DIRECTORY, "[!.]*.toml"))


def read(path: Path) -> str:
    """Return a drop-in's text. Raises OSError, ValueError."""
    if not is_file(path):
        raise ValueError("it is not a regular file")
    return decode_text(read_file(path))


def parse(text: str) -> dict[Key, Any]:
    """Return a file's values by key, with the keys converted to containerd's config format 2. Raises ValueError."""
    document = tomllib.loads(text)
    if document.pop("version", 2) not in (2, 3, 4):
        raise ValueError("version must be 2, 3 or 4")
    return _in_format_2(document)


def _in_format_2(document: Table) -> dict[Key, Any]:
    def move(key: Key) -> Key:
        moves = _MOVED_SINCE_FORMAT_2.items()
        return next((new + key[len(old) :] for old, new in moves if key[: len(old)] == old), key)

    return {move(key): value for key, value in _leaves(document)}


def _leaves(table: Table, parent: Key = ()) -> Iterator[tuple[Key, Any]]:
    for name, value in table.items():
        if isinstance(value, dict):
            yield from _leaves(value, (*parent, name))
        else:
            yield (*parent, name), value


def merge(base: str, installed: Mapping[str, Table], texts: Iterable[str]) -> Table:
    """Apply the installed runtimes, and then the drop-ins, to knarr's own configuration. Raises ValueError."""
    own = dict(_leaves(tomllib.loads(base)))
    values = own | dict(_leaves(dict(installed), RUNTIMES))
    reserved = {_lowercase(key): own.get(key) for key in _RESERVED}  # containerd ignores the case of keys.
    for text in texts:
        for key, value in parse(text).items():
            if key[-1].lower() == "systemdcgroup" and value != own[_CGROUP_DRIVER]:
                raise ValueError("remove SystemdCgroup: knarr sets the node's cgroup driver for all runtimes")
            if _lowercase(key) not in reserved:
                values[key] = value
            elif value and value != reserved[_lowercase(key)]:
                raise ValueError(f"remove {_format_key(key)}: knarr sets it")
    merged = _nest(values)
    for name, handler in handlers(merged).items():
        if not isinstance(handler, dict) or not isinstance(handler.get("options", {}), dict):
            raise ValueError(f"the runtime {name} and its options must be tables")
        if not re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", name):
            raise ValueError(f"no RuntimeClass can name the runtime {name}: use lowercase letters, digits and -")
        if not handler.get("runtime_type"):
            raise ValueError(f"the runtime {name} has no runtime_type")
        if handler["runtime_type"] == RUNC_TYPE:
            options = handler.setdefault("options", {})
            options["SystemdCgroup"] = own[_CGROUP_DRIVER]
            options["Root"] = options.get("Root") or f"{own[*RUNTIMES, 'runc', 'options', 'Root']}/{name}"
    return merged


def _lowercase(key: Key) -> Key:
    return tuple(part.lower() for part in key)


def _nest(values: Mapping[Key, Any]) -> Table:
    root: Table = {}
    for key, value in values.items():
        table = root
        for length, name in enumerate(key[:-1], 1):
            if key[:length] in values:
                raise ValueError(f"{_format_key(key[:length])} is both a value and a table")
            table = table.setdefault(name, {})
        table[key[-1]] = value
    return root


def unknown_keys(text: str, dump: str, base: str) -> list[str]:
    """The keys of a drop-in that are missing from the output of `containerd config dump`.

    Keys with empty values are not checked, because the dump may omit them.
    """
    known = {_lowercase(key) for each in (dump, base) for key in _in_format_2(tomllib.loads(each))}
    return [_format_key(key) for key, value in parse(text).items() if value and _lowercase(key) not in known]


def handlers(config: Table) -> dict[str, Any]:
    for name in RUNTIMES:
        config = config[name]
    return config


def default_handler(config: Table) -> Table:
    """The handler of pods without a RuntimeClass. containerd does not start without this handler."""
    return dict(
        handlers(config).get(config[CRI[0]][CRI[1]]["containerd"]["default_runtime_name"], handlers(config)["runc"])
    )


def programs(handler: Table) -> list[str]:
    """The names or paths of the programs that a handler runs."""
    kind = str(handler["runtime_type"])
    shim = handler.get("runtime_path") or (
        kind if "/" in kind else "-".join(["containerd-shim", *kind.split(".")[-2:]])
    )
    return [str(shim), *([str(handler["options"].get("BinaryName") or "runc")] if kind == RUNC_TYPE else [])]


def usable_handlers(config: Table) -> tuple[list[str], list[str]]:
    """Check the handlers other than runc. Returns the usable handlers, and a message for each that lacks a program."""
    usable = []
    problems = []
    for name in sorted(handlers(config).keys() - {"runc"}):
        if missing := [program for program in programs(handlers(config)[name]) if not find_program(program)]:
            problems.append(f"the runtime {name} lacks {' and '.join(missing)}")
        else:
            usable.append(name)
    return usable, problems


def installed_handlers() -> dict[str, Table]:
    """Return the configuration of each known runtime that this host has."""
    search = os.pathsep.join((*os.get_exec_path(), *INSTALLER_DIRECTORIES))
    installed: dict[str, Table] = {}
    for name, program in (("crun", "crun"), ("nvidia", "nvidia-container-runtime")):
        if path := find_program(program, path=search):
            installed[name] = {"runtime_type": RUNC_TYPE, "options": {"BinaryName": path}}
    if find_program("runsc") and find_program("containerd-shim-runsc-v1"):
        installed["runsc"] = {"runtime_type": "io.containerd.runsc.v1"}
    if path := find_program("containerd-shim-kata-v2", path=search):
        installed["kata"] = {
            "runtime_type": "io.containerd.kata.v2",
            "runtime_path": path,
            "privileged_without_host_devices": True,  # The host's devices do not exist in the virtual machine.
        }
    return installed


def to_toml(table: Table, key: Key = ()) -> str:
    values = []
    tables = []
    for name, value in table.items():
        inner = (*key, name)
        if isinstance(value, dict):
            tables.append(f"[{_format_key(inner)}]\n{to_toml(value, inner)}")
        elif isinstance(value, list) and value and all(isinstance(each, dict) for each in value):
            tables += [f"[[{_format_key(inner)}]]\n{to_toml(each, inner)}" for each in value]
        else:
            values.append(f"{_format_key((name,))} = {json.dumps(value, ensure_ascii=False, default=str)}\n")
    return "".join(values + tables)


def _format_key(key: Key) -> str:
    return ".".join(part if re.fullmatch(r"[\w-]+", part, re.ASCII) else json.dumps(part) for part in key)
