"""The settings of admission plugins: which optional ones run, and the cluster's defaults for Pod Security."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.declarations import Config
from knarr.files import kube_file
from knarr.files.kube_file import FieldSteps, KubeFile, OneOf, Required

POD_SECURITY: Final = "PodSecurity"
# Admission plugins that always run, because they are built into the server.
_BUILT_IN: Final = (
    "CertificateApproval",
    "CertificateSigning",
    "CertificateSubjectRestriction",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
)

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
    plugins = []
    for index, plugin in enumerate(file.value.get("plugins", [])):
        if plugin["name"] != POD_SECURITY:
            raise file.error(("plugins", index, "name"), f"only {POD_SECURITY} can be configured, not {plugin['name']}")
        if index > 0:
            raise file.error(("plugins", index, "name"), f"{POD_SECURITY} is given twice")
        if bool(plugin.get("path")) == ("configuration" in plugin):
            raise file.error(("plugins", index), "must have either path or configuration")
        if "configuration" in plugin:
            head = {"apiVersion": Required(OneOf(*_POD_SECURITY_VERSIONS)), "kind": Required(OneOf(_POD_SECURITY_KIND))}
            steps = ("plugins", index, "configuration")
            configuration = _validate_pod_security(file, steps, file.check(steps, head | _POD_SECURITY))
        else:
            named = os.path.join(os.path.dirname(path), plugin["path"])
            own = kube_file.read(named, _POD_SECURITY_KIND, _POD_SECURITY_VERSIONS, _POD_SECURITY)
            configuration = _validate_pod_security(own, (), own.value)
        plugins.append({"name": POD_SECURITY, "configuration": configuration})
    return json.dumps(file.value | {"plugins": plugins}, sort_keys=True)


def _validate_pod_security(file: KubeFile, steps: FieldSteps, configuration: dict[str, Any]) -> dict[str, Any]:
    for key, value in configuration.get("defaults", {}).items():
        if key.endswith("-version") and not re.fullmatch(r"latest|v1\.(0|[1-9][0-9]{0,8})", value):
            raise file.error((*steps, "defaults", key), f"must be latest or a version such as v1.34, not {value!r}")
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
    from knarr.admission import all_plugins, optional_plugins

    optional = [plugin.name for plugin in optional_plugins()]
    for name in config.enable_admission_plugins:
        if name not in (*optional, *_BUILT_IN, *(plugin.name for plugin in all_plugins())):
            hint = f"Kubernetes' default plugins and NodeRestriction always run; you can add {', '.join(optional)}"
            raise Refusal(f"--enable-admission-plugins {name!r} is not supported", hint)


def plugin_settings(config: Config, contents: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    """The settings of the plugins that are enabled or configured, by name. contents: from `security.contents`."""
    plugins: dict[str, dict[str, Any]] = {name: {} for name in config.enable_admission_plugins}
    for plugin in json.loads(contents.get("admission_control_config_file", "{}")).get("plugins", []):
        plugins[plugin["name"]] = {key: plugin["configuration"].get(key, {}) for key in _POD_SECURITY}
    return plugins
