"""Serves the kinds that CustomResourceDefinitions declare.

Every master follows the definitions in its store, and serves each kind once the kind is established. The leader
establishes a kind: it serves the kind first, and then updates the definition's status. The leader also deletes the
objects of a deleted definition. `custom_kinds.py` decides which kinds a definition declares, and which names are free.
The thread that follows the definitions also tells the aggregator to read changed APIServices.
"""

import json
import logging
import threading
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Final

from knarr.apiserver.crds import custom_kinds
from knarr.apiserver.crds.custom_kinds import GROUP, PLURAL, AcceptedNames
from knarr.apiserver.local import ANY_REVISION, Local, fenced_client
from knarr.apiserver.registry import Registry
from knarr.errors import StatusError
from knarr.kits.objects import Object, is_condition_true
from knarr.kits.text.timestamps import format_time
from knarr.kits.ticks import RECHECK_SECONDS, until_tick

log = logging.getLogger("knarr.apiserver")

FINALIZER: Final = "customresourcecleanup.apiextensions.k8s.io"
_MERGE: Final = "application/merge-patch+json"
_MANAGER: Final = {"fieldManager": "kube-apiserver"}
_POLL_SECONDS: Final = 1.0  # How often leadership and terminating kinds are checked.
# The verbs that remain allowed while a kind's definition is being deleted.
_TERMINATING_VERBS: Final = ("delete", "deletecollection", "get", "list", "watch")


@dataclass(frozen=True, slots=True)
class _DefinitionState:
    """The last observed state of a CRD."""

    revision: int
    summary: AcceptedNames
    pending: bool  # Whether the leader must reconcile this CRD again.
    deleting: bool = False
    fingerprint: tuple[str, ...] = ()  # Changes whenever the served kinds would change.
    plural: str = ""
    served: frozenset[str] = frozenset()  # The names of the served versions.


class DefinitionController:
    """Keeps the served custom kinds in sync with the stored definitions, in its own thread."""

    def __init__(self, registry: Registry, on_reconciled: Callable[[int], None]) -> None:
        self._on_reconciled = on_reconciled  # Gets this master's term, or 0 if it does not lead.
        self._registry = registry
        self._known: dict[str, _DefinitionState] = {}
        self._seen = 0
        self._is_settled = False  # True if there is nothing to do until a CRD or APIService changes.
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="knarr-definitions")

    def start(self) -> None:
        """Follow the definitions in a thread until `stop`."""
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread. The caller must stop the gateway first, because the thread waits on the gateway."""
        self._ended.set()
        if self._thread.ident is not None:
            self._thread.join()

    def reconcile(self) -> None:
        """Serve the current definitions and, as the leader, update their status. A definition that fails is logged, and
        retried by the next call."""
        self._is_settled = False
        self._seen = self._registry.gateway.defined(self._seen, 0)
        term = self._registry.gateway.leads(0, 0)
        found = dict(self._registry.machinery.revisions(GROUP, "v1", PLURAL))
        for name in self._known.keys() - found.keys():
            self._remove_versions(self._known.pop(name), frozenset())
        # Retry pending definitions too, because a removed definition may have freed the names that they need.
        changed = [name for name, at in found.items() if name not in self._known or self._known[name].revision != at]
        pending_names = [name for name, known in self._known.items() if known.pending and term and name not in changed]
        for name in [*changed, *pending_names]:
            try:
                self._reconcile_definition(name, term)
            except Exception as error:  # noqa: BLE001 - the other kinds must be served
                log.warning("could not serve a definition", extra={"definition": name, "error": str(error)})
        self._on_reconciled(term)
        self._registry.gateway.serve_defined(self._seen)
        self._is_settled = bool(term) and not changed and not pending_names and self._registry.is_settled()

    def _run(self) -> None:
        while not self._ended.is_set():
            try:
                seconds = until_tick(RECHECK_SECONDS) if self._is_settled else _POLL_SECONDS
                self._registry.gateway.defined(self._seen, seconds)
                if not self._ended.is_set():
                    self.reconcile()
            except BaseException as error:  # noqa: BLE001 - a panic in the core is no Exception; the thread must go on
                log.warning("could not read the definitions", extra={"error": str(error)})
                self._ended.wait(_POLL_SECONDS)

    def _reconcile_definition(self, name: str, term: int) -> None:
        local = fenced_client(self._registry.local, term)
        try:
            definition = local.request("get", GROUP, "v1", PLURAL, name=name, query=ANY_REVISION)
            now = format_time(datetime.now(UTC))
            others = [known.summary for known in self._known.values()]
            status = custom_kinds.desired_status(definition, others, now)
            deleting = "deletionTimestamp" in definition["metadata"]
            if term and status and not deleting:
                wanted = definition | {"status": definition["status"] | status}
                # The kind stays pending until the status is written.
                self._serve_definition(name, wanted, pending=True)
                old = {key: None for key in definition["status"]["acceptedNames"]}
                body = {"status": status | {"acceptedNames": old | status["acceptedNames"]}}
                self._patch(local, wanted, body, "status")
            else:
                self._serve_definition(name, definition, pending=status is not None or deleting)
                if term and deleting:
                    self._delete_instances(local, definition, now)
        except StatusError as error:
            if error.code not in (404, 409):  # The definition has changed meanwhile, so it will be read again.
                raise

    @staticmethod
    def _patch(local: Local, definition: Object, body: Object, subresource: str = "") -> Object:
        metadata = definition["metadata"]
        body = {**body, "metadata": {"resourceVersion": metadata["resourceVersion"], **body.get("metadata", {})}}
        return local.request(
            "patch",
            GROUP,
            "v1",
            PLURAL,
            name=metadata["name"],
            subresource=subresource,
            query=_MANAGER,
            body=body,
            content_type=_MERGE,
        )

    def _serve_definition(self, name: str, definition: Object, pending: bool = False) -> None:
        """Start or update serving the kinds of an established CRD. Unchanged kinds are not rebuilt."""
        metadata, accepted = definition["metadata"], definition["status"]["acceptedNames"]
        known = self._known.get(name)
        established = is_condition_true(definition, "Established")
        fingerprint = (
            (metadata["uid"], str(metadata["generation"]), json.dumps(accepted, sort_keys=True)) if established else ()
        )
        deleting = "deletionTimestamp" in metadata
        new = _DefinitionState(
            int(metadata["resourceVersion"]), custom_kinds.accepted_names(definition), pending, deleting, fingerprint
        )
        plural = accepted.get("plural", "")
        if known is not None and known.fingerprint == fingerprint:
            new = replace(new, plural=known.plural, served=known.served)
        elif established:
            kinds = custom_kinds.kinds_from_crd(definition)
            if deleting and not any(kind.custom and kind.custom.served for kind in kinds):
                # Serve the kinds of a terminating CRD, because its objects could not be deleted otherwise.
                kinds = [replace(kind, custom=replace(kind.custom, served=True)) for kind in kinds if kind.custom]
            served = frozenset(kind.version for kind in kinds if kind.custom and kind.custom.served)
            if known is not None:
                self._remove_versions(known, served)
            if self._is_built_in(new.summary.group, plural):
                log.warning("a definition is not served: a built-in kind has its name", extra={"definition": name})
            else:
                self._registry.add_kinds(*kinds)
                new = replace(new, plural=plural, served=served)
        elif known is not None:
            self._remove_versions(known, frozenset())
        if deleting and new.served and (known is None or not known.deleting or known.fingerprint != fingerprint):
            self._registry.restrict_kind(new.summary.group, plural, _TERMINATING_VERBS)
        self._known[name] = new

    def _is_built_in(self, group: str, plural: str) -> bool:
        return any(
            (each["group"], each["plural"]) == (group, plural) and "custom" not in each for each in self._registry.kinds
        )

    def _remove_versions(self, known: _DefinitionState, kept: frozenset[str]) -> None:
        for version in known.served - kept:
            self._registry.remove_kind(known.summary.group, version, known.plural)

    def _delete_instances(self, local: Local, definition: Object, now: str) -> None:
        """Delete the custom objects of a terminating CRD, so that the CRD itself can be removed."""
        metadata, known = definition["metadata"], self._known[definition["metadata"]["name"]]
        if FINALIZER not in metadata.get("finalizers", ()):
            return
        status = definition["status"]
        why = "NeverEstablished", "resource was never established"
        if known.served:
            # Use the storage version, because it needs no conversion.
            stored = next(each["name"] for each in definition["spec"]["versions"] if each["storage"])
            version = stored if stored in known.served else min(known.served)
            where = known.summary.group, version, known.plural
            instances = local.list(*where)
            if instances:
                # Write the condition before deleting. The write fails if the CRD has changed, so the objects of a
                # recreated CRD are not deleted.
                running = "InstanceDeletionInProgress", "CustomResource deletion is in progress"
                conditions = custom_kinds.with_condition(status["conditions"] or (), "Terminating", True, running, now)
                definition = self._patch(local, definition, {"status": {"conditions": conditions}}, "status")
            for namespace in {each["metadata"].get("namespace", "") for each in instances}:
                local.request("deletecollection", *where, namespace)
            if instances and local.request("list", *where, query={"limit": "1"})["items"]:
                return
            why = "InstanceDeletionCompleted", "removed all instances"
        conditions = custom_kinds.with_condition(status["conditions"] or (), "Terminating", False, why, now)
        definition = self._patch(local, definition, {"status": {"conditions": conditions}}, "status")
        finalizers = [each for each in metadata["finalizers"] if each != FINALIZER]
        self._patch(local, definition, {"metadata": {"finalizers": finalizers or None}})


def schema_of(local: Local, kind: Any) -> Object:
    """Read a custom kind's schema from its CRD. Returns {} if the CRD is gone; the kind is then about to be removed."""
    name = kind["definedBy"]["name"]
    try:
        definition = local.request("get", GROUP, "v1", PLURAL, name=name, query=ANY_REVISION)
    except StatusError as error:
        if error.code != 404:
            raise
        return {}
    versions = definition["spec"]["versions"]
    found: Object = next((each for each in versions if each["name"] == kind["version"]), {})
    schema: Object = (found.get("schema") or {}).get("openAPIV3Schema") or {}
    return schema
