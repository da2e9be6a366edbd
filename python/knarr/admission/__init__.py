"""Admission plugins, one file each. A file declares which kinds the plugin runs for, which settings it has, and which
objects it reads. The Rust core runs the plugin.

A plugin is a module with a `PLUGIN`. Adding the file is enough.
"""

import dataclasses
import importlib
import pkgutil
from collections.abc import Mapping
from typing import Any

from knarr.declare import Plugin

#: The plugins that always run, because they are built into the server.
BUILT_IN = (
    "CertificateApproval",
    "CertificateSigning",
    "CertificateSubjectRestriction",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
)


def all_plugins() -> tuple[Plugin, ...]:
    """The plugins that always run, in execution order."""
    return configured_plugins({})


def optional_plugins() -> tuple[Plugin, ...]:
    return tuple(plugin for plugin in _load_plugins() if plugin.optional)


def configured_plugins(settings: Mapping[str, Mapping[str, Any]]) -> tuple[Plugin, ...]:
    """Return the enabled plugins with `settings` (by plugin name) applied. Naming an optional plugin enables it."""
    return tuple(
        dataclasses.replace(plugin, settings={**plugin.settings, **settings.get(plugin.name, {})})
        for plugin in _load_plugins()
        if plugin.name in settings or not plugin.optional
    )


def _load_plugins() -> tuple[Plugin, ...]:
    found = []
    for info in pkgutil.iter_modules(__path__, __name__ + "."):
        if not info.name.rpartition(".")[2].startswith("_"):
            plugin = importlib.import_module(info.name).PLUGIN
            if not isinstance(plugin, Plugin):
                raise TypeError(f"{info.name}.PLUGIN is no Plugin")
            found.append(plugin)
    return tuple(sorted(found, key=lambda plugin: plugin.order))
