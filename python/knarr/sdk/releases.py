"""`Client.apply(atomic=True)`: gives the objects to a release. docs/guides/releases.md is the manual."""

import logging
import math
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from numbers import Real
from typing import Any, Final, NamedTuple
lazy import asyncio

from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.wire import Blocking, finish
from knarr.sdk.arguments import must_be
from knarr.sdk.kinds import Kinds, Target
from knarr.sdk.objects import InputError, Object, wrap_dicts
lazy from knarr.planning.harm_types import check_acceptable
lazy from knarr.releasing.change import TIMEOUT_SECONDS, WATCH_SECONDS, Options
lazy from knarr.releasing.manifests import Manifest, ManifestChange
lazy from knarr.releasing.transaction import Outcome, release

log = logging.getLogger(__name__)

Write = Callable[[Object, Target, bool], Coroutine[Any, Any, Any]]
"""Applies one object with a blocking client. The flag says whether that is a dry run."""


def _is_seconds(value: Any) -> bool:
    return isinstance(value, Real) and not isinstance(value, bool) and 0 <= float(value) < math.inf


CHECKS: Final = {
    "atomic": must_be("True or False", lambda value: isinstance(value, bool), optional=False),
    "timeout": must_be("a number of seconds above 0", lambda value: _is_seconds(value) and value),
    "watch": must_be("a number of seconds", _is_seconds),
    "accept": must_be("a list such as ['data-hidden']", lambda value: isinstance(value, list | tuple | set)),
    "rollback": must_be("'safe', 'always' or 'never'", lambda value: value in ("safe", "always", "never")),
}


class AtomicArguments(NamedTuple):
    """The arguments that only an atomic apply has. None stands for the default."""

    timeout: float | None
    watch: float | None
    accept: Iterable[str] | None
    rollback: Any

    def check(self, *, is_atomic: bool, is_dry_run: bool) -> None:
        given = [name for name, value in self._asdict().items() if value is not None]
        if given and not is_atomic:
            raise InputError(f"{given[0]} only works with atomic=True")
        if is_atomic and is_dry_run:
            raise InputError("dry_run cannot be used with atomic=True: plan_apply shows what it would do")

    def options(self) -> Options:
        try:
            check_acceptable(self.accept or ())
        except ValueError as error:
            raise InputError(str(error)) from None
        return Options(
            timeout_seconds=self.timeout or TIMEOUT_SECONDS,
            watch_seconds=WATCH_SECONDS if self.watch is None else self.watch,
            accept=tuple(self.accept or ()),
            rollback=self.rollback or "safe",
            say=lambda text: log.info("%s", text),
            warn=lambda text: log.warning("%s", text),
        )


async def apply_atomically(
    http: HttpClient,
    kinds: Kinds,
    command: str,
    items: Sequence[Object],
    namespace: str | None,
    writer: Callable[[HttpClient], Write],
    atomic_arguments: AtomicArguments,
) -> list[Any]:
    """Apply the objects in a release, and return them as written. Cancelling the call stops the release like Ctrl-C."""
    options = atomic_arguments.options()
    manifests = [await _manifest_of(kinds, each, items, namespace) for each in items]
    refs = [each.ref for each in manifests]
    if repeated := [ref for index, ref in enumerate(refs) if ref in refs[:index]]:
        raise InputError(f"with atomic=True, each object may be given only once, and {repeated[0]} is repeated")
    is_blocking = isinstance(http.wire, Blocking)
    client = http if is_blocking else http.blocking()
    change = _change_of(client, manifests, writer)
    change.command = command
    change.namespace = next((each.namespace for each in refs if each.namespace), kinds.default_namespace)
    if is_blocking:
        outcome: Outcome | None = release(client, change, options)
    else:

        def run() -> Outcome | None:
            with suppress(KeyboardInterrupt):  # If it propagated, the interrupt would end the event loop.
                return release(client, change, options)
            return None

        try:
            outcome = await asyncio.to_thread(run)
        finally:
            options.stop.set()
    results = [change.results[each] for each in refs]
    if outcome and (doubt := outcome.doubt(results)):
        raise doubt
    return results


async def _manifest_of(kinds: Kinds, item: Object, items: Sequence[Object], namespace: str | None) -> Manifest:
    metadata = {name: value for name, value in (item.get("metadata") or {}).items() if name != "namespace"}
    if not metadata.get("name"):
        raise InputError(f"this {item.kind} has no metadata.name; generateName works only with create")
    resource = _defined_resource(item, items) or (await kinds.find(item)).resource
    if scope := kinds.namespace(resource, namespace or item.metadata.get("namespace")):
        metadata["namespace"] = scope
    return Manifest(resource, item | {"metadata": metadata})


def _defined_resource(item: Object, items: Sequence[Object]) -> Resource | None:
    """An object's resource, if a CRD among the items defines it. The server may not know that resource yet."""
    group, _, version = item.apiVersion.rpartition("/")
    for spec in (each.spec for each in items if each.kind == "CustomResourceDefinition"):
        if (spec.group, spec.names.kind) == (group, item.kind):
            return Resource(group, version, spec.names.plural, item.kind, spec.scope == "Namespaced")
    return None


def _change_of(
    client: HttpClient, manifests: Sequence[Manifest], writer: Callable[[HttpClient], Write]
) -> ManifestChange:
    class Applied(ManifestChange):
        def write(self, http: HttpClient, manifest: Manifest, *, is_trial: bool, is_dry_run: bool = False) -> Any:
            target = Target(manifest.resource, manifest.ref.namespace, manifest.ref.name)
            return finish(writer(http)(wrap_dicts(dict(manifest.item)), target, is_dry_run))

    return Applied(client, manifests)
