"""The local APIServices: the leader maintains an APIService for each group version that knarr serves itself.

Source: kube-aggregator `pkg/controllers/autoregister`.
"""

import contextlib
import logging
import threading
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from knarr.apiserver.aggregation.api_services import LOCAL, RESOURCE, is_remote, with_availability
from knarr.apiserver.discovery import default_priority
from knarr.apiserver.local import Local, fenced_client
from knarr.apiserver.registry import Registry
from knarr.errors import AlreadyExists, Conflict, NotFound
from knarr.kits.objects import Object

log = logging.getLogger("knarr.apiserver")

# The label's value is "true" for custom kinds and "onstart" for built-in kinds. With "onstart", edits to the APIService
# are reverted only when a master becomes the leader.
MANAGED_LABEL: Final = "kube-aggregator.kubernetes.io/automanaged"
# These groups get no local APIService. metrics-server's manifests and chart create the APIService of metrics.k8s.io,
# so that name must stay free.
_UNREGISTERED: Final = ("apiregistration.k8s.io", "metrics.k8s.io")
_RETRY_SECONDS: Final = 10.0  # The delay after a rejected write.

Write = tuple[str, Object, str]  # verb, object, subresource


def local_api_services(kinds: Iterable[Object]) -> dict[str, Object]:
    """The desired APIServices by name."""
    found = {}
    for kind in sorted(kinds, key=lambda each: "custom" not in each):  # Built-in kinds come last, and win.
        group, version, is_custom = kind["group"], kind["version"], "custom" in kind
        if group in _UNREGISTERED:
            continue
        name, priority = f"{version}.{group}", default_priority((group, version))
        spec = {"version": version, "groupPriorityMinimum": priority.group, "versionPriority": priority.version}
        found[name] = {
            "apiVersion": "apiregistration.k8s.io/v1",
            "kind": "APIService",
            "metadata": {"name": name, "labels": {MANAGED_LABEL: "true" if is_custom else "onstart"}},
            "spec": ({"group": group} if group else {}) | spec,
        }
    return found


def needed_writes(desired: Mapping[str, Object], existing: Mapping[str, Object], *, starting: bool) -> Iterator[Write]:
    """The writes that turn `existing` into `desired`. `starting` means that this master has just become leader."""

    def is_managed(api_service: Object) -> bool:
        mode = (api_service["metadata"].get("labels") or {}).get(MANAGED_LABEL)
        return mode == "true" or (mode == "onstart" and starting)

    for name, each in desired.items():
        if name not in existing:
            yield "create", each, ""
    for name, each in existing.items():
        if "deletionTimestamp" in each["metadata"]:
            continue
        if is_managed(each) and name not in desired:
            yield "delete", each, ""
        elif is_managed(each) and each["spec"] != desired[name]["spec"]:
            yield "update", each | {"spec": desired[name]["spec"]}, ""
        elif not is_remote(each) and (available := with_availability(each, LOCAL)):
            yield "update", available, "status"


class LocalApiServiceWriter:
    """Writes the local APIServices. It has its own thread, because an admission webhook may block the writes."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._state: tuple[int, list[Object], Mapping[str, Object]] = (0, [], {})
        # The term and the number of built-in kinds. That number grows with the feature level.
        self._started = (0, 0)
        self._woken = threading.Event()
        self._ended = False
        self._thread = threading.Thread(target=self._run, name="knarr-apiservices")

    def start(self) -> None:
        """Reconcile once, then start the thread. So with a single master, the APIServices exist when this returns."""
        self._reconcile()
        self._thread.start()

    def stop(self) -> None:
        self._ended = True
        self._woken.set()
        if self._thread.ident is not None:
            self._thread.join()

    def notify(self, term: int, existing: Mapping[str, Object]) -> None:
        """Wake the thread if anything has changed. The served kinds must already match the stored CRDs."""
        state = term, self._registry.kinds, existing
        if state != self._state:
            self._state = state
            self._woken.set()

    def _run(self) -> None:
        done = True
        while not self._ended:
            self._woken.wait(None if done else _RETRY_SECONDS)
            self._woken.clear()
            done = self._ended or self._reconcile()

    def _reconcile(self) -> bool:
        """Create, update and delete the local APIServices. Returns whether all writes succeeded."""
        term, kinds, existing = self._state
        if not term:
            return True
        local = fenced_client(self._registry.local, term)
        current = term, sum("custom" not in each for each in kinds)
        try:
            for write in needed_writes(local_api_services(kinds), existing, starting=current != self._started):
                with contextlib.suppress(AlreadyExists, Conflict, NotFound):  # The next `notify` causes a retry.
                    _send_write(local, write)
                    if write[0] == "create" and current == self._started:
                        log.info("created a local APIService", extra={"object": write[1]["metadata"]["name"]})
        except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception; the thread must go on
            log.warning("could not write a local APIService", extra={"error": str(error)})
            return False
        self._started = current
        return True


def _send_write(local: Local, write: Write) -> None:
    verb, body, subresource = write
    metadata = body["metadata"]
    if verb == "delete":
        body = {"preconditions": {"resourceVersion": metadata["resourceVersion"]}}
    local.request(verb, *RESOURCE, "", "" if verb == "create" else metadata["name"], subresource, body=body)
