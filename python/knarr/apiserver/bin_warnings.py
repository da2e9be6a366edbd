"""Adds a warning to a deletion if the node's disk is too full to keep the deleted volume's data in the bin.

The hook asks the nodes, as `knarr delete` does. All hooks share one thread, so this hook waits only briefly. If a node
does not answer in time, the warning says that the state of its disk is not known.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from knarr.apiserver.encoded_kinds import EncodedKind
from knarr.apiserver.local import ANY_REVISION, Local
from knarr.apiserver.usage import fetch_from_agent
from knarr.client.bin_forecast import hollow_inventory, is_meant_for_bin, loss_warning, problem_in_inventory
from knarr.conventions.volume_backups import host_of
from knarr.errors import StatusError
from knarr.kits.objects import Object, at, is_ready, name_of, namespace_of, owners_of

_KINDS: Final = ("Namespace", "PersistentVolumeClaim", "StatefulSet")
_CLAIMS_MAX: Final = 500  # At most this many claims are read per namespace.
_WAIT_SECONDS: Final = 1.0  # The longest that one deletion is delayed.
_FRESH_SECONDS: Final = 2.0  # An answer is reused for this long, because claims are often deleted together.
_CONTROLLERS: Final = "system:serviceaccounts:kube-system"


class _Question(NamedTuple):
    asked_at: float
    inventory: Future[Object]


class BinWarnings:
    local: Local  # Set once the server exists.

    def __init__(self, pki_dir: str) -> None:
        self._pki_dir = pki_dir
        self._questions: dict[str, _Question] = {}  # by host

    def add_to(self, kinds: Iterable[EncodedKind]) -> list[EncodedKind]:
        hooks = {kind: {"warnDelete": partial(self._warnings, kind)} for kind in _KINDS}
        return [each.with_hooks(hooks[each.kind]) if each.kind in hooks else each for each in kinds]

    def _warnings(self, kind: str, request: Object, deleted: Object, _old: Object) -> list[str]:
        if _CONTROLLERS in request["groups"]:  # Nobody would read the warning.
            return []
        deadline = time.monotonic() + _WAIT_SECONDS
        warnings = []
        with suppress(StatusError):
            for claim in self._claims_deleted_with(kind, deleted):
                if warning := self._warning(claim, deadline):
                    warnings.append(warning)
        return warnings

    def _claims_deleted_with(self, kind: str, deleted: Object) -> list[Object]:
        if kind == "PersistentVolumeClaim":
            return [deleted]
        if kind == "Namespace":
            return self._claims_in(name_of(deleted))
        metadata = deleted["metadata"]
        policy = at(deleted, "spec", "persistentVolumeClaimRetentionPolicy", "whenDeleted")
        if policy != "Delete" or "orphan" in metadata.get("finalizers", ()):
            return []
        claims = self._claims_in(namespace_of(deleted))
        return [each for each in claims if any(owner["uid"] == metadata["uid"] for owner in owners_of(each))]

    def _claims_in(self, namespace: str) -> list[Object]:
        query = {**ANY_REVISION, "limit": str(_CLAIMS_MAX)}
        listed = self.local.request("list", "", "v1", "persistentvolumeclaims", namespace, query=query)
        claims: list[Object] = listed["items"]
        return claims

    def _warning(self, claim: Object, deadline: float) -> str:
        # Skip an unbound claim, because its `volumeName` can name any volume.
        if at(claim, "status", "phase") != "Bound" or not (name := at(claim, "spec", "volumeName")):
            return ""
        try:
            volume = self.local.request("get", "", "v1", "persistentvolumes", name=name, query=ANY_REVISION)
        except StatusError:
            return ""
        if not is_meant_for_bin(volume):
            return ""
        host = host_of(volume)
        problem = problem_in_inventory(name, host, self._inventory(host, deadline))
        # Do not warn if the node has no bin: somebody has switched the bin off on purpose.
        return loss_warning(claim, problem) if problem and problem.cause != "no-bin" else ""

    def _inventory(self, host: str, deadline: float) -> Object:
        """A node's inventory of volumes; empty if the node has not answered in time."""
        now = time.monotonic()
        self._questions = {
            key: each
            for key, each in self._questions.items()
            if now - each.asked_at < _FRESH_SECONDS or not each.inventory.done()
        }
        if host not in self._questions:
            if now >= deadline:
                return {}
            question = _Question(now, Future())
            threading.Thread(target=self._ask, args=(host, question.inventory), name="bin", daemon=True).start()
            self._questions[host] = question
        asked_at, inventory = self._questions[host]
        try:
            return inventory.result(max(0.0, min(deadline, asked_at + _WAIT_SECONDS) - now))
        except TimeoutError:
            return {}

    def _ask(self, host: str, answer: Future[Object]) -> None:
        inventory: Object = {}
        query = {**ANY_REVISION, "labelSelector": f"kubernetes.io/hostname={host}"}
        try:
            with suppress(StatusError, OSError, ValueError, TypeError):
                nodes = self.local.request("list", "", "v1", "nodes", query=query)["items"]
                if node := next(filter(is_ready, nodes), None):
                    inventory = hollow_inventory(node) or self._fetch_inventory(node)
        finally:
            answer.set_result(inventory)

    def _fetch_inventory(self, node: Object) -> Object:
        return dict(json.loads(fetch_from_agent(self._pki_dir, node, "/volumes?sizes=false")))
