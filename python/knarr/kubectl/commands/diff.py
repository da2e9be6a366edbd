"""kubectl diff: shows what `apply` would change.

The server computes the result of each change in a dry run. The live and the merged objects are written into files,
which the `diff` program compares.

Source: kubectl `pkg/cmd/diff/diff.go`.
"""

import os
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from knarr.client.errors import ApiError, Conflict, NotFound
from knarr.client.kubeconfig import ConfigError
from knarr.codec import yaml_dump
from knarr.kubectl.apply.managed_fields import CLIENT_SIDE, field_manager_name
from knarr.kubectl.apply.patcher import Patcher
from knarr.kubectl.apply.prune import PRUNE, find_stale, prunable_kinds
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, Exit, as_command_error, format_for_user
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import hide_managed_fields
from knarr.kubectl.resource.builder import FILES, SELECTOR, Item, read_manifests, require_only_files
from knarr.kubectl.resource.mutation import field_manager_flag, require_name, warn_if_deleting, without_last_applied
from knarr.kubectl.session import Object, Place, Session

_ATTEMPTS: Final = 4
_ERROR_EXIT_CODE: Final = 2  # the exit code for errors; 1 means that there are differences
_MASK: Final = "***"


def _diff(session: Session, line: Line) -> None:
    try:
        with TemporaryDirectory(prefix="LIVE-") as live, TemporaryDirectory(prefix="MERGED-") as merged:
            _write_diff_inputs(session, line, Path(live), Path(merged))
            sys.stdout.flush()
            code = _run_diff_program(live, merged)
    except (ApiError, CommandError, ConfigError, OSError) as error:
        session.warn(format_for_user(error))
        raise Exit(_ERROR_EXIT_CODE) from None
    if code:
        raise Exit(code)


def _write_diff_inputs(session: Session, line: Line, live: Path, merged: Path) -> None:
    """Write the live and the merged version of each object into the two directories."""
    flags = line.flags
    require_only_files(line)
    if flags.force_conflicts and not flags.server_side:
        raise CommandError("--force-conflicts only works with --server-side")
    kinds = prunable_kinds(session, flags.prune_allowlist) if flags.prune else []
    params = {"dryRun": "All", "fieldManager": field_manager_name(flags)}
    namespaces, uids = set(), set()
    for item in read_manifests(session, flags):
        old, new = _live_and_merged(session, item, params)
        if old:
            uids.add(old["metadata"]["uid"])
            warn_if_deleting(session, old)
        namespaces |= {item.place.namespace} - {""}
        before, after = (hide_managed_fields(each, flags) if each else {} for each in (old, new))
        if new.get("kind") == "Secret" and new.get("apiVersion") == "v1" and not flags.show_secrets:
            before, after = mask_secret(before, after)
        _save_object(live, item.place, before)
        _save_object(merged, item.place, after)
    if flags.prune:
        for item in find_stale(session, kinds, sorted(namespaces), uids):
            _save_object(live, item.place, item.object)


def _live_and_merged(session: Session, item: Item, params: Mapping[str, str]) -> tuple[Object, Object]:
    """Return the live object, or {} if there is none, and the result that an apply would have."""
    flags, place = session.flags, item.place
    require_name(place)
    for attempt in range(_ATTEMPTS):
        last = attempt == _ATTEMPTS - 1
        try:
            live = session.get(place.path())
        except NotFound:
            live = {}
        try:
            if flags.server_side:
                forced = {**params, "force": str(flags.force_conflicts).lower()}
                return live, session.patch(place.path(), "apply", item.object, forced)
            if not live:
                path = place.served.resource.path(place.namespace)
                return live, session.ask("POST", path, params, item.object)
            update = Patcher(session, place, without_last_applied(item.object), params)
            return live, update.send(live, locked=not last)
        except Conflict:
            if last:
                raise
    raise AssertionError("the last attempt returns or raises")


def mask_secret(old: Object, new: Object) -> tuple[Object, Object]:
    """Mask the data in both versions of a Secret, still showing which values differ."""
    before, after = old.get("data") or {}, new.get("data") or {}
    different = {name for name in before if name in after and before[name] != after[name]}

    def masked(item: Object, data: Mapping[str, Any], suffix: str) -> Object:
        values = {name: _MASK + (suffix if name in different else "") for name in data}
        return item | ({"data": values} if values else {})

    return masked(old, before, " (before)"), masked(new, after, " (after)")


def _save_object(folder: Path, place: Place, item: Object) -> None:
    resource = place.served.resource
    name = ".".join((resource.api_version.replace("/", "."), resource.kind, place.namespace, place.name))
    (folder / name).write_text(yaml_dump(item) if item else "")


def _run_diff_program(live: str, merged: str) -> int:
    """Run diff. Returns its exit code. Raises CommandError if it fails."""
    program, *options = (os.environ.get("KUBECTL_EXTERNAL_DIFF") or "").split(" ")
    words = [program, live, merged, *(word for word in options if re.fullmatch(r"[a-zA-Z0-9=-]+", word))]
    if not program:
        words = ["diff", "-u", "-N", live, merged]
    with as_command_error(OSError, f'failed to run "{words[0]}": '):
        code = subprocess.run(words, check=False).returncode
    if code not in (0, 1):
        raise CommandError(f'failed to run "{words[0]}": exit status {code}')
    return code


COMMAND = Command(
    usage="-f FILE [flags]",
    help="Show what `apply` would change. The exit code is 0 without differences, 1 with some, and 2 after an error.",
    run=_diff,
    flags=(
        *FILES,
        SELECTOR,
        field_manager_flag(CLIENT_SIDE),
        Flag("server-side", "Show what `apply --server-side` would change.", default=False),
        Flag("force-conflicts", "With --server-side: take fields from their owners.", default=False),
        Flag("show-managed-fields", "Also compare managedFields.", default=False),
        Flag("show-secrets", "Show the values of Secrets instead of masks.", default=False),
        *PRUNE,
        Flag("concurrency", "Has no effect: objects are compared one after the other.", default=1),
    ),
)
