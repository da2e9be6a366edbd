"""This master's manifests directory in `knarr status`."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from knarr.client.errors import ApiError, NotFound
from knarr.client.http import HttpClient
from knarr.client.resources import SECRETS
from knarr.cluster.api.admin_client import SECONDS_MAX, get, send_to_master
from knarr.cluster.config import Config
from knarr.cluster.manifests import directory, records
from knarr.cluster.refusal import Refusal
from knarr.kits.log_format import escape_unprintable

if TYPE_CHECKING:
    from knarr.cluster.manifests.state import FileState, ManifestError
    from knarr.cluster.status.document import ManifestFile, Manifests

ERRORS_SHOWN_MAX: Final = 5  # for each file
_METADATA: Final = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json"
_DELETED_HINT: Final = (
    "to create it again, `touch` the file; claims then start empty, so first bring back their volumes"
    " (`knarr volume list`). A restart of this master applies the file too. If it is unwanted, take it out of the file"
)


def status(config: Config, is_ready: bool) -> Manifests:
    """Each file that is in the directory now, with the outcome for its current content."""
    if not config.manifests_dir:
        return {}
    root = Path(config.manifests_dir)
    try:
        state: dict[str, FileState] = json.loads(config.paths.manifest_state.read_bytes())
    except (OSError, ValueError):
        state = {}
    in_force = _records(config) if is_ready else {}
    files: list[ManifestFile] = []
    for name, stamp in directory.scan(root).items():
        known = state.get(name)
        if known is None or known["stamp"] != stamp:
            files.append({"path": str(root / name), "pending": True, "errors": []})
            continue
        record = in_force.get(records.record_name(name))
        errors = known["errors"]
        if not errors and known["objects"] and record and record.digest != known["digest"]:
            errors = [{"line": 0, "message": record.conflict}]
        elif is_ready:
            errors = [*errors, *_deleted_objects(config, known.get("applied") or {})]
        files.append({"path": str(root / name), "pending": False, "errors": errors})
    return {"directory": str(root), "exists": root.exists(), "files": files}


def _deleted_objects(config: Config, applied: dict[str, tuple[int, str]]) -> list[ManifestError]:
    """An error for each applied object that has been deleted since."""

    async def read(client: HttpClient) -> list[ManifestError]:
        errors: list[ManifestError] = []
        for path, (line, title) in applied.items():
            try:
                stored = json.loads(await client.request("GET", path, accept=_METADATA))
                state = "is being deleted" if "deletionTimestamp" in stored["metadata"] else ""
            except NotFound:
                state = "was deleted"
            if state:
                errors.append({"line": line, "message": f"{title}: it {state} in the cluster", "deleted": True})
        return errors

    with suppress(ApiError, Refusal):  # The other parts of the status report an API that fails.
        return send_to_master(config, read, seconds=SECONDS_MAX) if applied else []
    return []


def _records(config: Config) -> dict[str, records.Record]:
    body = get(config, f"{SECRETS.path(records.NAMESPACE)}?fieldSelector=type%3D{records.SECRET_TYPE}")
    return {each["metadata"]["name"]: records.parse_record(each) for each in json.loads(body or b"{}").get("items", ())}


def lines(manifests: Manifests) -> list[str]:
    if not manifests:
        return []
    applied = sum(not (each["pending"] or each["errors"]) for each in manifests["files"])
    summary = f"{applied} of {len(manifests['files'])} files applied" if manifests["exists"] else "does not exist"
    return [
        f"manifests   {manifests['directory']} ({summary})",
        *(f"            {each}" for each in _errors(manifests)),
    ]


def _errors(manifests: Manifests) -> list[str]:
    texts = []
    for file in manifests.get("files") or ():
        for each in file["errors"][:ERRORS_SHOWN_MAX]:
            place = f"{file['path']}, line {each['line']}" if each["line"] else file["path"]
            texts.append(f"{place}: {each['message']}")
        if (hidden := len(file["errors"]) - ERRORS_SHOWN_MAX) > 0:
            texts.append(f"{file['path']}: {hidden} more in `knarr status -o json`")
    return list(map(escape_unprintable, texts))


def problem(manifests: Manifests) -> Refusal | None:
    if errors := _errors(manifests):
        first = next(each for file in manifests["files"] for each in file["errors"])
        if first.get("deleted"):
            return Refusal(errors[0], _DELETED_HINT)
        return Refusal(errors[0], "knarr tries again when you save the file; the other files do not wait for it")
    for each in manifests.get("files") or ():
        if each["pending"]:
            return Refusal(f"{escape_unprintable(each['path'])} is not applied yet", "wait a few seconds")
    return None
