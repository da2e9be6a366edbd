"""The settings that protect the API: those with the scope `security`.

A client could bypass such a setting through a master that lacks it. So a joining master inherits these settings, and
`knarr status` compares them between the masters. A start reads the files that they name, and saves the contents with
the settings. Roles use only the saved contents.
"""

import dataclasses
import json
import os
from collections.abc import Callable, Mapping
from typing import Any, Final
lazy import hashlib  # loads OpenSSL

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import DEFAULTS, SECURITY, Config
from knarr.settings.setting import FileField, describe_value, flag_of
lazy from knarr.client import audit_files
lazy from knarr.cluster.settings import admission, authentication
lazy from knarr.cluster.settings.admission import manifest_fingerprints  # loads the core

# The lambdas keep the imports lazy.
READERS: Final[dict[FileField, Callable[[str], str]]] = {
    "authentication_config": lambda path: authentication.read_file(path),
    "oidc_ca_file": lambda path: authentication.read_ca(path),
    "admission_control_config_file": lambda path: admission.read_file(path),
    "audit_policy_file": lambda path: audit_files.read_policy(path),
    "audit_webhook_config_file": lambda path: audit_files.read_webhook(path),
}
"""The reader of each setting's file. It validates the file, and returns its content with all referenced files inlined,
or raises ValueError with the line. Paths without a reader may differ between masters, as long as all are set."""


def is_set(config: Config, field: str) -> bool:
    return bool(getattr(config, field) != DEFAULTS[field])


def load_security_files(config: Config, say: Callable[[str], None]) -> Config:
    """The settings with the current contents of their files. Raises Refusal."""
    saved = config.file_contents()
    entries = []
    for field, path in _file_paths(config).items():
        if (field, path) in saved and not os.path.lexists(path):
            say(f"warning: {path} is gone; using the content that it had at the last start")
            content = saved[field, path]
        else:
            content = _read(field, path)
        entries.append(json.dumps([field, path, content]))
    return dataclasses.replace(config, security_files=tuple(entries))


def saved_file_contents(config: Config) -> dict[FileField, str]:
    """The contents of the security settings' files as read at the last start, by field. Raises Refusal."""
    saved = config.file_contents()
    return {field: saved.get((field, path)) or _read(field, path) for field, path in _file_paths(config).items()}


def changed_files(config: Config) -> list[str]:
    """A warning for each file whose content has changed since the last start."""
    warnings = []
    for (field, path), content in config.file_contents().items():
        try:
            if os.path.lexists(path) and _read(field, path) != content:
                warnings.append(f"{path}, or a file that it names, has changed; restart this master to load it")
        except Refusal as error:
            warnings.append(f"this master would not start again: {error}")
    return warnings


def shared_settings(config: Config) -> dict[str, Any]:
    """The security settings that a joining master inherits, by key. Unset settings are left out.

    For a file, the value is the file's content. A path inside the data directory is relative to that directory.
    Raises Refusal.
    """
    shared = {}
    files: dict[str, str] = dict(saved_file_contents(config).items())
    for setting in SECURITY:
        if is_set(config, setting.field):
            value = files.get(setting.field, getattr(config, setting.field))
            own_path = setting.type == "path" and setting.field not in files
            shared[setting.key] = value.removeprefix(f"{config.data_dir}/") if own_path else value
    return shared


def fingerprints(values: Mapping[str, Any]) -> dict[str, str]:
    """Digests of `shared_settings` by key, which masters can compare without revealing credentials."""
    if not values:
        return {}
    own_paths = {each.key for each in SECURITY if each.type == "path" and each.field not in READERS}

    def digest(key: str, value: Any) -> str:
        if key == "service-account-issuer":  # Keep the order, because new tokens name the first issuer.
            value = ",".join(value)
        unordered = sorted(set(value)) if isinstance(value, list | tuple) else value
        return hashlib.sha256(json.dumps(unordered).encode()).hexdigest()

    return {key: "set" if key in own_paths else digest(key, value) for key, value in values.items()}


def host_fingerprints(config: Config) -> dict[str, str]:
    """What must be equal on all masters: the fingerprints of the settings and of admission manifests."""
    return fingerprints(shared_settings(config)) | manifest_fingerprints(config, saved_file_contents(config))


def differing_keys(ours: Mapping[str, str], theirs: Mapping[str, str]) -> list[str]:
    return sorted(key for key in {*ours, *theirs} if ours.get(key) != theirs.get(key))


def inherit(config: Config, cluster: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Returns what a joining master inherits from the cluster's `shared_settings`: values by field, and files by
    relative path.

    Raises Refusal if the host was given different settings, or does not know one of the cluster's settings.
    """
    own = shared_settings(config)
    known = {each.key: each for each in SECURITY}
    values: dict[str, Any] = {}
    files: dict[str, bytes] = {}
    for key in differing_keys(fingerprints(own), fingerprints(cluster)):
        if key not in known:
            raise Refusal(f"the cluster sets {key}, which this version of knarr lacks", "upgrade this host first")
        field = known[key].field
        if key in own:
            difference = "is not set"
            if key in cluster:
                difference = "differs" if field in READERS else f"is {describe_value(cluster[key])}"
            raise Refusal(f"--{key} {difference} in this cluster", "leave it out: a master inherits this setting")
        values[field] = cluster[key]
        if field in READERS:
            values[field] = f"pki/{key}.json"
            files[values[field]] = cluster[key].encode()
        if known[key].type == "path":
            values[field] = os.path.join(config.data_dir, values[field])
    return values, files


def _file_paths(config: Config) -> dict[FileField, str]:
    return {field: getattr(config, field) for field in READERS if getattr(config, field)}


def _read(field: FileField, path: str) -> str:
    try:
        return READERS[field](path)
    except ValueError as error:
        raise Refusal(str(error), f"correct the file of {flag_of(field)}") from None
