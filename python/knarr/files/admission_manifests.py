"""Reads the directories of webhooks and policies that an AdmissionConfiguration names in `staticManifestsDir`."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple
lazy import hashlib  # loads OpenSSL

from knarr.files.documents import SUFFIXES
from knarr.files.kube_file import KubeFileError, read_small_file

DIRECTORY: Final = "staticManifestsDir"


class ManifestPlugin(NamedTuple):
    configuration_kind: str
    plurals: Mapping[str, str]  # The kinds that the plugin's directory may hold, with their plurals.


PLUGINS: Final = {
    name: plugin
    for mode in ("Mutating", "Validating")
    for name, plugin in {
        f"{mode}AdmissionPolicy": ManifestPlugin(
            f"{mode}AdmissionPolicyConfiguration",
            {
                f"{mode}AdmissionPolicy": f"{mode.lower()}admissionpolicies",
                f"{mode}AdmissionPolicyBinding": f"{mode.lower()}admissionpolicybindings",
            },
        ),
        f"{mode}AdmissionWebhook": ManifestPlugin(
            "WebhookAdmissionConfiguration", {f"{mode}WebhookConfiguration": f"{mode.lower()}webhookconfigurations"}
        ),
    }.items()
}


def directories(settings: Mapping[str, Mapping[str, Any]]) -> dict[str, str]:
    """The directory of each plugin that has one. settings: the settings of all plugins, by name."""
    return {name: settings[name][DIRECTORY] for name in PLUGINS if settings.get(name, {}).get(DIRECTORY)}


def read_directory(directory: str) -> dict[str, bytes]:
    """The contents of the manifests, by path and sorted. Raises KubeFileError, also for a link without a target."""
    try:
        paths = sorted(str(path) for path in Path(directory).iterdir() if path.suffix.lower() in SUFFIXES)
    except OSError as error:
        raise KubeFileError(f"{directory} cannot be read: {error.strerror}") from None
    return {path: read_small_file(path) for path in paths if not os.path.isdir(path)}


def digest(files: Mapping[str, bytes]) -> str:
    return "sha256:" + hashlib.sha256(b"".join(content + b"\0" for content in files.values() if content)).hexdigest()


def fingerprint_key(plugin: str) -> str:
    """The key for the fingerprint of a plugin's manifests. Masters compare these fingerprints."""
    return f"{plugin} manifests"
