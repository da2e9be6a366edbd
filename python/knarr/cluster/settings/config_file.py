"""Reads the configuration file: a YAML mapping whose keys are the names of flags. The flags `--logs-NAME` are the
section `logs`; their keys may also be written `logs.NAME`.

This module uses the YAML syntax tree, which has line numbers and leaves scalars as text. Each setting decides the type
of its value, as on the command line, so `node-name: 007` and `gpu: no` stay as written.
"""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
lazy import difflib

from knarr.client.local_cluster import HOST_CONFIG
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import host_config, location_flags, log_config
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.codec import YamlNode
from knarr.files.own_files import YAML_TAG, FileError, is_null, syntax_trees
from knarr.kits.system.bounded_read import read_file
from knarr.logs.settings import OPTIONS, LogEndpoint
from knarr.settings import k3s_settings
from knarr.settings.setting import AUTO, IPV6_FIELDS, OFF, Setting, split_items

DEFAULT_PATH = HOST_CONFIG
BYTES_MAX = 1 << 20
KEYS = {each.key: each for each in (location_flags.DATA_DIR, *location_flags.JOIN, *host_config.HOST)}
SECTION = "logs"
COMMAND_LINE_ONLY = ("config", "detach", "take-over", "output")
# Maps the setting names of other programs to knarr's keys. A hint based on similar spelling would name the wrong key.
FOREIGN_KEYS = {
    "node-labels": "labels",
    "logs.enabled": "logs-collect",
    "logs.retention": "logs-max-age",
}
BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
SYNTAX_HINT = "write `key: value` with a plain space, indent with spaces, and quote values with special characters"


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """The values of a file and their line numbers, both by field."""

    path: str
    values: dict[str, Any] = field(default_factory=dict)
    lines: dict[str, int] = field(default_factory=dict)
    texts: dict[str, str] = field(default_factory=dict)  # the single values as they are written


def default_path() -> str | None:
    """The host's file, if it exists. It describes root's cluster; other users have their own."""
    return DEFAULT_PATH if os.geteuid() == 0 and os.path.lexists(DEFAULT_PATH) else None


def read(path: str, only: Setting | None = None) -> ConfigFile:
    """Read a file. With `only`, all other settings are skipped, even invalid ones. Raises Refusal."""
    found = ConfigFile(path)
    entries = read_entries(path)
    if only is None:
        refuse_k3s_keys(path, [key for key, _ in entries])
    for key_node, node in entries:
        with locate_errors(path, key_node):
            key = scalar_text("a key", key_node)
            if only is not None and nearest_key(key) != only.key:
                continue
            section = section_entries(node) if key == SECTION else None
        if section is None:
            add_entry(found, "", key_node, node)
        for inner_key, inner in section or ():
            add_entry(found, f"{SECTION}.", inner_key, inner)
    return found


def refuse_k3s_keys(path: str, keys: list[YamlNode]) -> None:
    """Refuse the keys that are settings of k3s. Name all of them at once, because a file from k3s has many."""
    hints = [(key, hint) for key in keys if (hint := k3s_settings.hint_for(key.text))]
    if hints:
        messages = [f"{path}, line {key.line}: unknown key {key.text!r}, which is a setting of k3s" for key, _ in hints]
        raise Refusal("\n".join(messages), "\n".join(hint for _, hint in hints))


@contextmanager
def locate_errors(path: str, node: YamlNode) -> Iterator[None]:
    try:
        yield
    except Refusal as error:
        raise Refusal(f"{path}, line {node.line}: {error.message}", error.hint) from None


def section_entries(node: YamlNode) -> list[tuple[YamlNode, YamlNode]]:
    if is_null(node):
        return []
    if node.kind != "mapping":
        raise Refusal(f"{SECTION} must be a mapping", "indent its keys below it, such as `max-age: 7d`")
    return node.entries


def add_entry(found: ConfigFile, prefix: str, key_node: YamlNode, node: YamlNode) -> None:
    directory = os.path.dirname(found.path)
    with locate_errors(found.path, key_node):
        key = prefix + scalar_text("a key", key_node)
        setting = find_setting(key)
        if setting.field in found.lines:
            raise Refusal(f"{key} is already set in line {found.lines[setting.field]}", "remove one of them")
        found.lines[setting.field] = key_node.line
        if setting.type != "endpoints":
            found.texts[setting.field] = node.text.strip()
            found.values[setting.field] = parse_value(setting, node, directory)
            return
    endpoints = []
    for item in node.items if node.kind == "sequence" else [node]:
        with locate_errors(found.path, item):
            if not is_null(item):
                endpoints.append(parse_log_endpoint(setting, item, directory))
    found.values[setting.field] = tuple(endpoints) or (log_config.NONE,)


def documented_key(key: str) -> str:
    """Spell a key as the manual does: `logs-NAME` becomes `logs.NAME`."""
    return re.sub(f"^{SECTION}-", f"{SECTION}.", key)


def data_dir(path: str | None) -> str | None:
    """The data directory that a file names. Raises Refusal.

    The other keys are skipped, because a mistake in them must not break `knarr down`.
    """
    return None if path is None else read(path, only=location_flags.DATA_DIR).values.get("data_dir")


def read_entries(path: str) -> list[tuple[YamlNode, YamlNode]]:
    if path.startswith(("/dev/stdin", "/dev/fd/", "/proc/self/")) or Path(path).is_fifo():
        raise Refusal(f"{path} could not be read again at the next start", "name a regular file with --config")
    try:
        content = read_file(path, BYTES_MAX)
    except OSError as cause:
        raise Refusal(f"{path} cannot be read: {cause.strerror}", "name a readable file with --config") from None
    try:
        documents = syntax_trees(content)
    except FileError as error:
        raise Refusal(
            f"{path}, {error}", "save the file as UTF-8" if "UTF-8" in error.problem else SYNTAX_HINT
        ) from None
    if not documents:
        return []
    where = f"{path}, line {documents[-1].line}"
    if len(documents) > 1:
        raise Refusal(f"{where}: another YAML document begins", "remove the `---` before it")
    if documents[0].kind != "mapping":
        raise Refusal(f"{where}: expected `key: value`", SYNTAX_HINT)
    return documents[0].entries


def find_setting(key: str) -> Setting:
    if setting := KEYS.get(re.sub(rf"^{SECTION}\.", f"{SECTION}-", key)):
        return setting
    if key in COMMAND_LINE_ONLY:
        raise Refusal(f"{key} cannot be set in a file", f"use --{key} on the command line")
    similar = documented_key(nearest_key(key, cutoff=0) or "")
    raise Refusal(f"unknown key {key!r}", f"the nearest valid key is {similar}; `knarr join --help` lists them all")


def nearest_key(key: str, cutoff: float = 0.7) -> str | None:
    """The most similar valid key, if its similarity (0 to 1) reaches the cutoff."""
    if key in KEYS:
        return key
    return FOREIGN_KEYS.get(key) or next(iter(difflib.get_close_matches(key.lower(), KEYS, 1, cutoff)), None)


def parse_value(setting: Setting, node: YamlNode, directory: str) -> Any:
    """Convert a YAML node to a setting's value. Relative paths start from `directory`."""
    if setting.type == "list":
        return tuple(parse_items(setting, node))
    if setting.type == "endpoint" and (node.text or node.items or node.entries) and not is_null(node):
        return parse_log_endpoint(setting, node, directory)
    if setting.field in IPV6_FIELDS and node.kind == "sequence" and (items := parse_items(setting, node)):
        return ",".join(items)
    key = documented_key(setting.key)
    text = scalar_text(key, node)
    if is_null(node) or not text:
        raise Refusal(f"{key} has no value", "give it one, or remove the line")
    if setting.accepts_auto and text == AUTO:
        return text
    if setting.type == "number":
        if not re.fullmatch(r"[-+]?[0-9]{1,18}", text):
            raise Refusal(f"{key} must be a whole number, not {text!r}", "use digits only")
        return int(text)
    if setting.type == "switch":
        if text.lower() not in BOOLEANS:
            raise Refusal(f"{key} must be true or false, not {text!r}", "use one of the two")
        return BOOLEANS[text.lower()]
    if text == OFF and setting in host_config.SECURITY:
        return text
    is_path = setting.type == "path" or (setting.type == "location" and not is_url(text))
    return os.path.normpath(os.path.join(directory, os.path.expanduser(text))) if is_path else text


def check_new_paths(file: ConfigFile, flags: Mapping[str, Any], saved: Mapping[str, Any]) -> None:
    """Raises Refusal for a value that would be mistaken for a path: `none`, or text with a $VARIABLE in the file.

    A path that the host already uses stays valid.
    """
    for setting in (each for each in KEYS.values() if each.type in ("path", "location")):
        name = setting.field
        text, path = flags.get(name, file.texts.get(name)), flags.get(name, file.values.get(name))
        if not text or not path or saved.get(name) in (path, os.path.abspath(path)):
            continue
        if setting is location_flags.DATA_DIR and saved:
            continue
        where = f"--{setting.key}" if name in flags else f"{file.path}, line {file.lines[name]}: {setting.key}"
        if name not in flags and (variable := re.search(r"\$(\{[^}]*\}|[A-Za-z_]\w*)", text)):
            raise Refusal(f"{where} has {variable[0]}, but variables are not expanded", "write the whole path")
        if text == OFF and setting not in host_config.SECURITY:
            off = "set snapshot-schedule-cron to none" if name == "snapshot_dir" else "leave it out"
            raise Refusal(f"{where} cannot be switched off with none", f"{off}; for a path of that name, write ./none")


def parse_log_endpoint(setting: Setting, node: YamlNode, directory: str) -> str:
    """A receiver of logs, which is text as on the command line, or a mapping of `url` and options."""
    key = documented_key(setting.key)
    try:
        if node.kind != "mapping":
            text = scalar_text(key, node)
            return text if text == log_config.NONE else str(LogEndpoint.parse(text, directory))
        options = {}
        for name_node, value in node.entries:
            name = scalar_text(f"a key of {key}", name_node)
            if name in options:
                raise ValueError(f"{name} is given twice")
            # Do not parse an unknown option's value, so that the error is about the option's name.
            options[name] = scalar_text(name, value) if name in ("url", *OPTIONS) and not is_null(value) else ""
        if "url" not in options:
            raise ValueError("url is missing")
        return str(LogEndpoint.create(options.pop("url"), options, directory))
    except ValueError as cause:
        raise Refusal(f"{key}: {cause}", log_config.HINTS[setting.key]) from None


def parse_items(setting: Setting, node: YamlNode) -> list[str]:
    what = f"an item of {setting.key}"
    if node.kind != "mapping":
        nodes = node.items if node.kind == "sequence" else [node]
        return [item for each in nodes if not is_null(each) for item in split_items(scalar_text(what, each))]
    if not setting.separator:
        raise Refusal(f"{setting.key} must be a list, not a mapping", f"write each item as `- {setting.metavar}`")
    items = {}
    for name_node, value in node.entries:
        name = scalar_text(what, name_node)
        if name in items:
            raise Refusal(f"{setting.key} names {name} twice", "remove one of them")
        items[name] = f"{name}{setting.separator}{'' if is_null(value) else scalar_text(what, value)}"
    return list(items.values())


def scalar_text(what: str, node: YamlNode) -> str:
    if node.kind != "scalar":
        raise Refusal(f"{what} must be a single value, not a list or mapping", SYNTAX_HINT)
    if node.tag and node.tag != "!" and not node.tag.startswith(YAML_TAG):
        raise Refusal(f"{what} has the unsupported tag {node.tag}", "write the value itself")
    return node.text.strip()
