"""The settings of admission plugins: which optional ones run, Pod Security's defaults, and directories of manifests."""

import json
import os
import re
from collections.abc import Mapping
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import Config
from knarr.files import admission_manifests, kube_file
from knarr.files.admission_manifests import DIRECTORY, PLUGINS
from knarr.files.kube_file import FieldSteps, KubeFile, OneOf, Required, Unsupported
from knarr.kits.api_level import MAJOR, MINOR
from knarr.settings.setting import FileField
lazy from knarr.admission import BUILT_IN, all_plugins, optional_plugins

POD_SECURITY: Final = "PodSecurity"

_VERSIONS: Final = ("apiserver.config.k8s.io/v1",)
_PLUGIN: Final = {"name": Required(str), "path": str, "configuration": object}
_POD_SECURITY_KIND: Final = "PodSecurityConfiguration"
_POD_SECURITY_VERSIONS: Final = tuple(f"pod-security.admission.config.k8s.io/{each}" for each in ("v1", "v1beta1"))
_MODES: Final = ("enforce", "audit", "warn")
_LEVEL: Final = OneOf("privileged", "baseline", "restricted")
_POD_SECURITY: Final = {
    "defaults": {**dict.fromkeys(_MODES, _LEVEL), **{f"{mode}-version": str for mode in _MODES}},
    "exemptions": {"usernames": [str], "namespaces": [str], "runtimeClasses": [str]},
}
_LABEL: Final = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_EXEMPT_NAMES: Final = {"usernames": r"(?s).+", "namespaces": _LABEL, "runtimeClasses": rf"{_LABEL}(\.{_LABEL})*"}


def read_file(path: str) -> str:
    """An AdmissionConfiguration as JSON, with the content of the files that it names. Raises KubeFileError."""
    file = kube_file.read(path, "AdmissionConfiguration", _VERSIONS, {"plugins": [_PLUGIN]})
    plugins: list[dict[str, Any]] = []
    for index, plugin in enumerate(file.value.get("plugins", [])):
        name = plugin["name"]
        if name != POD_SECURITY and name not in PLUGINS:
            known = ", ".join((POD_SECURITY, *PLUGINS))
            raise file.error(("plugins", index, "name"), f"{name} cannot be configured, only {known}")
        if any(name == earlier["name"] for earlier in plugins):
            raise file.error(("plugins", index, "name"), f"{name} is given twice")
        if bool(plugin.get("path")) == ("configuration" in plugin):
            raise file.error(("plugins", index), "must have either path or configuration")
        plugins.append({"name": name, "configuration": _read_plugin(file, index, plugin)})
    return json.dumps(file.value | {"plugins": plugins}, sort_keys=True)


def _read_plugin(file: KubeFile, index: int, plugin: Mapping[str, Any]) -> dict[str, Any]:
    """A plugin's configuration, which is inline or in a file of its own."""
    shape: Mapping[str, object] = _POD_SECURITY
    kind, versions, validate = _POD_SECURITY_KIND, _POD_SECURITY_VERSIONS, _validate_pod_security
    if plugin["name"] in PLUGINS:
        shape = {DIRECTORY: str, "kubeConfigFile": Unsupported("webhooks are called without credentials")}
        kind, versions, validate = PLUGINS[plugin["name"]].configuration_kind, _VERSIONS, _validate_directory
    if "configuration" in plugin:
        steps = ("plugins", index, "configuration")
        head = {"apiVersion": Required(OneOf(*versions)), "kind": Required(OneOf(kind))}
        return validate(file, steps, file.check(steps, {**head, **shape}))
    own = kube_file.read(os.path.join(os.path.dirname(file.path), plugin["path"]), kind, versions, shape)
    return validate(own, (), own.value)


def _validate_directory(file: KubeFile, steps: FieldSteps, configuration: dict[str, Any]) -> dict[str, Any]:
    directory = configuration.get(DIRECTORY)
    if directory and not (os.path.isabs(directory) and os.path.isdir(directory)):
        raise file.error((*steps, DIRECTORY), f"{directory} must be the absolute path of a directory on every master")
    return configuration


def _validate_pod_security(file: KubeFile, steps: FieldSteps, configuration: dict[str, Any]) -> dict[str, Any]:
    for key, value in configuration.get("defaults", {}).items():
        if key.endswith("-version") and not re.fullmatch(r"latest|v1\.(0|[1-9][0-9]{0,8})", value):
            problem = f"must be latest or a version such as v{MAJOR}.{MINOR}, not {value!r}"
            raise file.error((*steps, "defaults", key), problem)
    for key, names in configuration.get("exemptions", {}).items():
        for index, name in enumerate(names):
            if not re.fullmatch(_EXEMPT_NAMES[key], name):
                raise file.error((*steps, "exemptions", key, index), f"{name!r} is not a valid name")
            if name in names[:index]:
                raise file.error((*steps, "exemptions", key, index), f"{name!r} is given twice")
    return configuration


def check(config: Config) -> None:
    """Raises Refusal for a plugin that knarr lacks."""
    if not config.enable_admission_plugins:
        return
    optional = [plugin.name for plugin in optional_plugins()]
    for name in config.enable_admission_plugins:
        if name not in (*optional, *BUILT_IN, *(plugin.name for plugin in all_plugins())):
            hint = f"Kubernetes' default plugins and NodeRestriction always run; you can add {', '.join(optional)}"
            raise Refusal(f"--enable-admission-plugins {name!r} is not supported", hint)


def plugin_settings(config: Config, contents: Mapping[FileField, str]) -> dict[str, dict[str, Any]]:
    """The settings of the plugins that are enabled or configured, by name.

    contents: from `security.saved_file_contents`.
    """
    plugins: dict[str, dict[str, Any]] = {name: {} for name in config.enable_admission_plugins}
    for plugin in json.loads(contents.get("admission_control_config_file", "{}")).get("plugins", []):
        name, given = plugin["name"], plugin["configuration"]
        plugins[name] = given if name in PLUGINS else {key: given.get(key, {}) for key in _POD_SECURITY}
    return plugins


def manifest_directories(config: Config) -> list[str]:
    """The directories of admission manifests that were configured at the last start."""
    contents = {field: content for (field, _), content in config.file_contents().items()}
    return list(admission_manifests.directories(plugin_settings(config, contents)).values())


def manifest_fingerprints(config: Config, contents: Mapping[FileField, str]) -> dict[str, str]:
    """Digests of the manifests that are on this host's disk now."""
    digests = {}
    for plugin, directory in admission_manifests.directories(plugin_settings(config, contents)).items():
        key = admission_manifests.fingerprint_key(plugin)
        try:
            digests[key] = admission_manifests.digest(admission_manifests.read_directory(directory))
        except kube_file.KubeFileError:
            digests[key] = "unreadable"
    return digests
