"""Loads and resolves the settings of a host, which `knarr.settings` declares.

The settings are saved in `config.json` in the data directory. So each role can be started with just `knarr ROLE
--data-dir D`, and a second `knarr up` needs no flags to start the same cluster again. If that file is lost, its copy
`config.copy` is read instead.
"""

import dataclasses
import json
import os
import secrets
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from knarr.client.local_cluster import belongs_to_root
from knarr.client.local_cluster import default_data_dir as default_data_dir
from knarr.cluster import data_disk
from knarr.cluster.address import bracket_ipv6 as bracket_ipv6
from knarr.cluster.address import default_node_ip
from knarr.cluster.paths import Paths
from knarr.cluster.paths import write_private as write_private
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import (
    backup_settings,
    config_file,
    dual_stack,
    host_config,
    store_settings,
    synced,
    volume_backup_settings,
)
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.cluster.settings.host_config import DEFAULTS as DEFAULTS
from knarr.cluster.settings.host_config import FORMAT
from knarr.cluster.settings.host_config import Config as Config
from knarr.cluster.settings.validation import validate
from knarr.settings import k3s_settings, notify_settings
from knarr.settings.setting import AUTO, OFF
lazy from knarr.cluster.settings import exported_kubeconfig

# Validators for the values in config.json, by the annotation of their field.
JSON_TYPES: dict[object, Callable[[Any], bool]] = {
    str: lambda value: isinstance(value, str),
    str | None: lambda value: value is None or isinstance(value, str),
    int: lambda value: type(value) is int,
    int | None: lambda value: value is None or type(value) is int,
    bool: lambda value: isinstance(value, bool),
    tuple[str, ...]: lambda value: isinstance(value, list) and all(isinstance(item, str) for item in value),
}
FIELD_VALIDATORS = {field.name: JSON_TYPES[field.type] for field in dataclasses.fields(Config)}
FIELD_VALIDATORS["role"] = lambda value: value in ("master", "node")


def is_primary(config: Config) -> bool:
    """Whether this is the default cluster. Commands use it if neither --data-dir nor --config is given."""
    in_host_file = config.config_file == config_file.DEFAULT_PATH and "data_dir" in config.file_fields
    return in_host_file or config.data_dir == default_data_dir()


def is_given(value: Any) -> bool:
    """Whether this value of a flag means that the user has given the flag."""
    return value is not None and value != ()


def resolve_config(data_dir: str | None, given: Mapping[str, Any]) -> Config:
    """The settings to run with: the given values, else the saved ones, else the defaults.

    given: field name to value, None for flags that were not used. Raises Refusal for an invalid value.
    """
    directory = resolve_data_dir(data_dir)
    saved = saved_settings(directory)
    if not saved:
        data_disk.refuse_absent(directory)
        k3s_settings.refuse_data_dir(directory)
    values = dict(saved)
    if saved:  # A host that was set up without this setting may serve a site that no rule of ufw allows.
        values.setdefault("ufw", "bypass")
    given = dual_stack.split_families(given)
    store_settings.refuse_store_change(directory, values, given)
    if "file_fields" in given:
        drop_file_values(values, given["file_fields"])
    if given.get("node_ip") is not None:
        values["node_ip_detected"] = given["node_ip"] == "auto"
    values.update(
        {key: value for key, value in given.items() if is_given(value) and (key, value) != ("node_ip", "auto")}
    )
    values["data_dir"] = directory
    dual_stack.resolve_masks(values, given)
    for name in (*(each.field for each in host_config.SECURITY), *host_config.SYNCED, *host_config.SECRETS):
        if values.get(name) in (OFF, (OFF,)):
            del values[name]
    if not given.get("cri") and given.get("runtime") in ("docker", "hollow"):
        values["cri"] = None
    if not given.get("docker") and given.get("runtime") in ("cri", "hollow"):
        values["docker"] = None
    values.setdefault("node_name", socket.gethostname().split(".")[0].lower())
    if "node_ip" not in values:
        values.update(node_ip=default_node_ip(), node_ip_detected=True)
    for setting in host_config.HOST:
        if setting.accepts_auto and values.get(setting.field) == AUTO:
            del values[setting.field]
        is_path = setting.type == "path" or (setting.type == "location" and not is_url(values.get(setting.field)))
        if is_path and values.get(setting.field) is not None:
            values[setting.field] = absolute_path(f"--{setting.key}", values[setting.field])
    if values.get("store"):
        values.setdefault("store_cluster", secrets.token_hex(8))
    values.update({name: tuple(value) for name, value in values.items() if isinstance(value, list)})
    config = validate(Config(**{name: value for name, value in values.items() if name in DEFAULTS}))
    if config.master and config.kubeconfig and config.kubeconfig != saved.get("kubeconfig"):
        exported_kubeconfig.check(Path(config.kubeconfig))
    backup_settings.check_changes(config, saved)
    volume_backup_settings.check_changes(config, saved)
    # Check the notify command only when it changes, so that a program deleted later does not prevent a start.
    if config.notify_command and config.notify_command != saved.get("notify_command"):
        notify_settings.require_program(config.notify_command)
    saved_service_cidr = saved.get("service_cidr", DEFAULTS["service_cidr"]) if saved else ""
    is_changed = config.service_cidr != saved_service_cidr and config.previous_service_cidr is None
    if is_changed and os.path.exists(config.paths.store):
        return dataclasses.replace(config, previous_service_cidr=saved_service_cidr)
    return config


def with_defaults(config: Config, fields: Sequence[str]) -> Config:
    """A copy of `config` in which `fields` have their default values."""
    defaults: dict[str, Any] = {name: DEFAULTS[name] for name in fields}
    return dataclasses.replace(config, **defaults)


def sticky_fields(joined: bool) -> list[str]:
    """The fields that keep their value when their key is removed from the configuration file.

    On a joined host, they include the cluster-wide fields.
    """
    scopes = ("synced", "cluster") if joined else ("synced",)
    return [each.field for each in host_config.HOST if each.sticky or each.scope in scopes]


def drop_file_values(saved: dict[str, Any], file_fields: tuple[str, ...]) -> None:
    """Drop the saved value of each key that is or was in the configuration file, so a removed key gets its default."""
    saved.pop("overridden", None)
    kept = sticky_fields(joined=bool(saved.get("join")))
    for name in (*saved.pop("file_fields", ()), *file_fields):
        if name == "node_ip":
            saved.update(node_ip_detected=True, ipv6_node_ip="")
        elif name not in kept:
            saved.pop(name, None)


def resolve_data_dir(data_dir: str | None) -> str:
    """The data directory of --data-dir, else of the host's configuration file, else the default. Raises Refusal."""
    if data_dir is None:
        data_dir = config_file.data_dir(config_file.default_path()) or default_data_dir()
    return absolute_path("--data-dir", data_dir)


def absolute_path(flag: str, path: str) -> str:
    """Make a flag's path absolute.

    Raises Refusal if the path is empty, as from an unset variable. Also raises Refusal if the path has characters that
    are unsafe in files and command lines.
    """
    try:
        path.encode()
    except UnicodeEncodeError:
        raise Refusal(f"{flag} {os.fsencode(path)!r} is not UTF-8", "use a path that is valid UTF-8") from None
    if not path or not path.isprintable():
        raise Refusal(f"{flag} {path!r} is not a path", "use a path of printable characters, such as /var/lib/knarr")
    return os.path.abspath(path)


def load(data_dir: str | None) -> Config:
    """The saved settings of a data directory (None: the default one). Raises Refusal if there are none."""
    directory = resolve_data_dir(data_dir)
    if not saved_settings(directory):
        data_disk.refuse_absent(directory)
        if data_dir in (None, default_data_dir()) and belongs_to_root():
            raise Refusal(f"{directory} holds no cluster", "the cluster on this host belongs to root: use sudo")
        raise Refusal(
            f"{directory} holds no cluster", "start one with `knarr up`, or name another directory with --data-dir"
        )
    return resolve_config(directory, {})


def saved_settings(directory: str) -> dict[str, Any]:
    """Read the saved settings by field name; empty if the directory holds no cluster. Raises Refusal."""
    paths = Paths(Path(directory))
    own = read_settings_file(paths.config) or read_settings_file(paths.config_copy)
    if not own or not (changes := synced.read_copy(paths)):
        return own
    return own | synced.as_fields(synced.merge(synced.changes_in(own), changes))


def read_settings_file(path: Path) -> dict[str, Any]:
    directory = path.parent
    try:
        values = json.loads(path.read_bytes())
    except FileNotFoundError:
        return {}
    except NotADirectoryError:
        raise Refusal(f"{directory} is not a directory", "name another directory with --data-dir") from None
    except PermissionError:
        raise Refusal(
            f"{directory} cannot be read by this user",
            "use sudo, or run as the user who owns it",
        ) from None
    except OSError as cause:
        raise Refusal(f"{path} cannot be read: {cause.strerror}", "check that file and its disk") from None
    except ValueError as cause:
        raise damaged_settings_error(path, str(cause)) from None
    if not isinstance(values, dict):
        raise damaged_settings_error(path, "not an object")
    if values.get("format", FORMAT) != FORMAT:
        raise Refusal(
            f"{directory} was written by a newer version of knarr",
            "upgrade this version",
        )
    for name, fits in FIELD_VALIDATORS.items():
        if name in values and not fits(values[name]):
            raise damaged_settings_error(path, f"{name} is {json.dumps(values[name])}")
    if values and not {"node_name", "node_ip"} <= values.keys():
        raise Refusal(f"{path} was not written by knarr", "name another directory with --data-dir")
    return values


def damaged_settings_error(path: Path, why: str) -> Refusal:
    copy, hint = Paths(path.parent).config_copy, "delete that file and run `knarr up` with all its flags again"
    with suppress(Refusal):
        if path != copy and read_settings_file(copy):
            hint = f"delete that file and run `knarr up`: {copy.name} has the same settings"
    return Refusal(f"{path} is damaged: {why}", hint)
