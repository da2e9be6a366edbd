"""Warns if other users could replace a file that gives control of this host or the cluster. It is only a warning,
because refusing to start would take a running cluster down when it is upgraded."""

import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.cluster.settings.host_config import Config
from knarr.cluster.settings.security import READERS
from knarr.kits.system.presence import is_dir
from knarr.kits.system.trusted_paths import find_exposure
from knarr.settings import notify_settings
from knarr.settings.setting import flag_of
lazy from knarr.cluster.settings.admission import manifest_directories  # loads the core

_FIELDS: Final = (*READERS, "config_file", "cni_bin_dir", "encryption_provider_config", "store_ca")


def warnings(config: Config) -> list[str]:
    paths = [getattr(config, field) for field in _FIELDS]
    if config.admission_control_config_file:
        paths += manifest_directories(config)
    if config.notify_command:
        paths.append(notify_settings.find_program(config.notify_command))
    found = [
        f"{path} is not protected: {why}" for path in filter(None, paths) if (why := _describe_exposure(Path(path)))
    ]
    return found + _readable_secrets(config)


def _readable_secrets(config: Config) -> list[str]:
    keys = [flag_of(name)[2:] for name in ("notify_url", "heartbeat_url") if name in config.file_fields]
    with suppress(OSError):
        if keys and os.stat(config.config_file).st_mode & stat.S_IROTH:
            return [f"{config.config_file} has {' and '.join(keys)}, and all users can read it; run chmod 600 on it"]
    return []


def _describe_exposure(path: Path) -> str:
    with suppress(OSError):  # A missing file is reported by the code that reads it.
        for name in ["", *sorted(os.listdir(path) if is_dir(path) else ())]:
            if why := find_exposure(path, name):
                return why
    return ""
