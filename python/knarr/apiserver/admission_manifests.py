"""Loads webhooks and policies from this master's disk, and reloads them when they change. The API cannot see or
delete them. Source: apiserver `pkg/admission/plugin/{policy,webhook}/manifest`."""

import logging
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from knarr import _core
from knarr.errors import OpenError
from knarr.files.admission_manifests import PLUGINS, digest, directories, fingerprint_key, read_directory
from knarr.files.documents import documents, flatten_lists
from knarr.kits.objects import Object
from knarr.kits.prometheus import Family, Sample, render_text
from knarr.kits.system.trusted_paths import find_exposure

log = logging.getLogger("knarr.apiserver")

_GROUP: Final = "admissionregistration.k8s.io"
_SUFFIX: Final = ".static.k8s.io"
_POLL_SECONDS: Final = 1.0
_METRIC: Final = "apiserver_manifest_admission_config_controller"


class AdmissionManifests:
    """The manifests of all plugins. A directory takes effect as a whole or not at all."""

    def __init__(self, machinery: _core.Machinery, settings: Mapping[str, Mapping[str, Any]]) -> None:
        self._machinery = machinery
        self._directories = directories(settings)
        self._objects: dict[str, list[Object]] = {}  # By plural.
        # The next four dicts are keyed by plugin.
        self._filled_files: dict[str, list[str]] = {}
        self._loaded_digests: dict[str, str] = {}
        self._polled_digests: dict[str, str] = {}
        self._errors: dict[str, str] = {}
        self._reloads: dict[tuple[str, str], tuple[int, float]] = {}  # The count and last time, by plugin and status.
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="knarr-manifests", daemon=True)

    def start(self) -> None:
        """Load all directories, and follow them until `stop`. Raises OpenError."""
        for plugin, directory in self._directories.items():
            try:
                self._load(plugin, read_directory(directory))
            except ValueError as error:
                raise OpenError(
                    str(error), f"correct the manifests of {plugin}; see docs/guides/admission.md"
                ) from None
        if self._directories:
            self._thread.start()

    def stop(self) -> None:
        self._ended.set()
        if self._thread.ident is not None:
            self._thread.join()

    def fingerprints(self) -> dict[str, str]:
        """The digests of the manifests that are in effect."""
        return {fingerprint_key(plugin): loaded for plugin, loaded in self._loaded_digests.items()}

    def errors(self) -> list[str]:
        """The mistakes in the files on disk. Most would prevent the next start."""
        return list(self._errors.copy().values())

    def metrics(self) -> str:
        counts, times = [], []
        for (plugin, status), (count, at) in self._reloads.copy().items():
            counts.append(Sample({"plugin": plugin, "status": status}, count))
            times.append(Sample({"plugin": plugin, "status": status}, at))
        loaded = [Sample({"hash": each, "plugin": plugin}, 1) for plugin, each in self._loaded_digests.items()]
        families = [
            Family(f"{_METRIC}_automatic_reloads_total", "counter", "Loads of admission manifests.", counts),
            Family(f"{_METRIC}_automatic_reload_last_timestamp_seconds", "gauge", "Time of the last load.", times),
            Family(f"{_METRIC}_last_config_info", "gauge", "The hash of the manifests in effect.", loaded),
        ]
        return render_text(families)

    def _run(self) -> None:
        while not self._ended.wait(_POLL_SECONDS):
            for plugin in self._directories:
                try:
                    self._poll(plugin)
                    self._errors.pop(plugin, None)
                except Exception as error:  # noqa: BLE001 - the thread must see the corrected files
                    if self._errors.get(plugin) != str(error):
                        self._errors[plugin] = str(error)
                        self._count(plugin, "failure")
                        log.warning("keeping the previous admission manifests", extra={"error": str(error)})

    def _poll(self, plugin: str) -> None:
        """Load changed files, but only after two polls in a row have read the same content. Otherwise a half-written
        file could be valid and disable a policy."""
        files = read_directory(self._directories[plugin])
        previous, self._polled_digests[plugin] = self._polled_digests.get(plugin), digest(files)
        # Check that no other user can replace the files. This runs even for unchanged files, because `start` loads them
        # without the check. `start` skips the check because a failure there could stop a cluster after an upgrade.
        for name in ("", *(Path(path).name for path in files)):
            if exposure := find_exposure(Path(self._directories[plugin]), name):
                raise ValueError(exposure)
        if previous == self._polled_digests[plugin] != self._loaded_digests[plugin]:
            for path in self._filled_files[plugin]:
                if files.get(path) == b"":  # A slow writer or a full disk can leave a file empty.
                    raise ValueError(f"{path} has become empty; to lift its policies, delete it")
            self._load(plugin, files)

    def _count(self, plugin: str, status: str) -> None:
        count, _ = self._reloads.get((plugin, status), (0, 0.0))
        self._reloads[plugin, status] = count + 1, time.time()

    def _load(self, plugin: str, files: Mapping[str, bytes]) -> None:
        """Put a plugin's files into effect. Raises ValueError."""
        plurals = PLUGINS[plugin].plurals
        found: dict[str, dict[str, Object]] = {kind: {} for kind in plurals}
        for path, content in files.items():
            try:
                for given in (item for document in documents(content) for item in flatten_lists(document)):
                    name, manifest = self._validate(given, plurals)
                    if found[given["kind"]].setdefault(name, manifest) is not manifest:
                        raise ValueError(f"{given['kind']} {name} is given twice")
            except ValueError as error:
                raise ValueError(f"{path}: {error}") from None
        for name, binding in found.get(f"{plugin}Binding", {}).items():
            if (policy := binding["spec"]["policyName"]) not in found[plugin]:
                raise ValueError(f"{self._directories[plugin]} lacks the policy {policy} of the binding {name}")
        self._objects |= {plurals[kind]: [named[name] for name in sorted(named)] for kind, named in found.items()}
        self._machinery.set_admission_manifests(self._objects)
        self._filled_files[plugin] = [path for path, content in files.items() if content]
        self._loaded_digests[plugin] = digest(files)
        self._count(plugin, "success")
        log.info("loaded admission manifests", extra={"plugin": plugin, "hash": self._loaded_digests[plugin]})

    def _validate(self, given: Any, plurals: Mapping[str, str]) -> tuple[str, Object]:
        """Validate a manifest. Returns its name, and the manifest with defaults applied.

        The returned manifest's metadata has only the name. Raises ValueError.
        """
        is_of_group = isinstance(given, dict) and given.get("apiVersion") == f"{_GROUP}/v1"
        if not is_of_group or str(given.get("kind")) not in plurals:
            raise ValueError(f"expected a {' or '.join(plurals)} of {_GROUP}/v1")
        resource = _GROUP, "v1", plurals[given["kind"]]
        decoded, problems = self._machinery.decode(*resource, given)
        manifest: Object = self._machinery.default(*resource, decoded)
        name = manifest.get("metadata", {}).get("name", "")
        if not name.endswith(_SUFFIX):
            raise ValueError(f"the name {name!r} must end with {_SUFFIX}")
        # Validate without the suffix, because the API's rules reject names with that suffix.
        renamed = manifest | {"metadata": {"name": name.removesuffix(_SUFFIX)}}
        errors = self._machinery.validate_create(*resource, renamed)
        problems += [f"{error['field']}: {error['message']}" for error in errors]
        problems += [f"{field} is not supported in a manifest" for field in _references_to_objects(manifest)]
        if problems:
            raise ValueError(f"{name}: {'; '.join(problems)}")
        return name, manifest | {"metadata": {"name": name}}


def _references_to_objects(manifest: Object) -> list[str]:
    """The fields that would make a manifest depend on objects that API users can change."""
    fields = [f"spec.{name}" for name in ("paramKind", "paramRef") if name in manifest.get("spec", {})]
    webhooks = enumerate(manifest.get("webhooks") or ())
    return fields + [f"webhooks[{at}].clientConfig.service" for at, one in webhooks if "service" in one["clientConfig"]]
