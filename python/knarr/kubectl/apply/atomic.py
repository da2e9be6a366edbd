"""`knarr apply --atomic`: applies the manifests of the command line as one release. kubectl has no such flag."""

import copy
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from knarr.client.http import HttpClient
from knarr.conventions.faults import ObjectRef
from knarr.files.documents import to_utf8
from knarr.kits.objects import Object, uid_of
from knarr.kits.text.printing import with_label
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.hints.locations import locate
from knarr.kubectl.printers.output import result_printer
from knarr.kubectl.resource.builder import Item, hinting
from knarr.kubectl.resource.delete import DeleteOptions, confirm_deletion, delete_object, wait_for_deletions
from knarr.kubectl.session import Session
from knarr.planning.harm_types import check_acceptable
from knarr.releasing import ReleaseFailed
from knarr.releasing.change import TIMEOUT_SECONDS, Options
from knarr.releasing.errors import CANNOT_TELL_CODE
from knarr.releasing.manifests import Manifest, ManifestChange
from knarr.releasing.transaction import release

Apply = Callable[[Session, Item, Mapping[str, str]], tuple[Object, str]]
FindStale = Callable[[set[str]], list[Item]]


def apply_atomically(
    session: Session, items: Sequence[Item], apply: Apply, params: Mapping[str, str], find_stale: FindStale
) -> tuple[list[Object], int]:
    """Apply objects as one release. Returns them as written, and the exit code. Raises CommandError, ApiError."""
    flags = session.flags
    try:
        check_acceptable(flags.accept)
    except ValueError as error:
        raise UsageError(f"--accept: {error}") from None

    def say(text: str) -> None:
        with _ignoring_closed_output():
            session.warn(text)

    options = Options(
        timeout_seconds=flags.timeout or TIMEOUT_SECONDS,
        watch_seconds=flags.watch,
        accept=flags.accept,
        rollback=flags.rollback,
        say=say,
        warn=lambda text: say(with_label("warning", text)),
    )
    change = _Files(session, items, apply, params, find_stale)
    try:
        outcome = release(session.http, change, options)
    except ReleaseFailed as failure:
        for text in failure.details:
            say(f"\n{text}\n")
        session.hints[:] = [failure.hint]
        raise CommandError(failure.message) from None
    if doubt := outcome.doubt():
        say(str(doubt))
    elif outcome.is_changed:
        say("The release works" + (", as far as it was checked." if outcome.unchecked else "."))
    return [change.results[ref] for ref in change.sources], CANNOT_TELL_CODE if doubt else 0


@contextmanager
def _ignoring_closed_output() -> Iterator[None]:
    """Ignore a closed output.

    The reading process may exit early, as with `| head`. That must neither fail the release nor stop its rollback.
    """
    try:
        yield
    except OSError:
        for stream in (sys.stdout, sys.stderr):
            try:
                stream.flush()
            except OSError:
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


class _Files(ManifestChange):
    def __init__(
        self, session: Session, items: Sequence[Item], apply: Apply, params: Mapping[str, str], find_stale: FindStale
    ) -> None:
        manifests = list(map(_manifest_of, items))
        super().__init__(session.http, manifests)
        self.command = f"{session.program} apply --atomic"
        self.namespace = next((each.place.namespace for each in items if each.place.namespace), session.namespace)
        self.sources = {each.ref: item for each, item in zip(manifests, items, strict=True)}
        self._session = session
        self._apply = apply
        self._params = params
        self._find_stale = find_stale
        self._stale: list[Item] = []

    def _trial_session(self, http: HttpClient) -> Session:
        """A separate session for planning. Planning runs in another thread, so it cannot use the command's session."""
        session = copy.copy(self._session)
        vars(session).update(http=http, warn=lambda text: None, _warnings=set())
        return session

    def write(self, http: HttpClient, manifest: Manifest, *, is_trial: bool, is_dry_run: bool = False) -> Object:
        source = self.sources[manifest.ref]
        item = source._replace(object=manifest.item)
        if is_dry_run:
            with hinting(self._session, source.source, source.object):
                return self._apply(self._trial_session(http), item, {**self._params, "dryRun": "All"})[0]
        if is_trial:
            return self._apply(self._trial_session(http), item, self._params)[0]
        result, operation = self._apply(self._session, item, self._params)
        self._show(operation, result)
        return result

    def _show(self, operation: str, item: Object) -> None:
        if self._session.flags.output in ("", "name"):
            with _ignoring_closed_output():
                result_printer(self._session, operation)(item)
                sys.stdout.flush()

    def stale(self, live: Sequence[Object]) -> list[Manifest]:
        self._stale = self._find_stale(set(map(uid_of, live)))
        how = DeleteOptions.of(self._session, self._session.flags)
        confirm_deletion(self._session, [each.place for each in self._stale], how)
        return list(map(_manifest_of, self._stale))

    def delete(self, http: HttpClient, manifests: Sequence[Manifest], *, is_trial: bool) -> None:
        session = self._trial_session(http) if is_trial else self._session
        how = DeleteOptions.of(session, session.flags)
        deleted = []
        for item in self._stale:
            deleted.append((item.place, delete_object(session, item.place, how)))
            if not is_trial:
                self._show("pruned", item.object)
        if session.flags.wait and not is_trial:
            wait_for_deletions(session, deleted, session.flags.timeout or TIMEOUT_SECONDS)

    def position(self, ref: ObjectRef) -> str:
        item = self.sources.get(ref)
        if item is None:
            return ""
        name = "standard input" if item.source == "STDIN" else item.source
        data = to_utf8(self._session.manifests.get(item.source, b""))
        location = None if self._session.flags.kustomize else locate(data, item.object)
        return f"{name}, line {location.line_of(())}" if location else name


def _manifest_of(item: Item) -> Manifest:
    resource = item.place.served.resource
    metadata = {
        key: value for key, value in item.object["metadata"].items() if resource.namespaced or key != "namespace"
    }
    return Manifest(
        resource, item.object | {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata}
    )
