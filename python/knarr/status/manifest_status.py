"""This master's manifests directory in `knarr status`."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from knarr.client.errors import NotFound
from knarr.client.http import HttpClient
from knarr.client.resources import SECRETS
from knarr.cluster.api.admin_client import SECONDS_MAX, send_to_master
from knarr.cluster.config import Config
from knarr.conventions.faults import FaultType, Finding, ObjectRef
from knarr.kits.objects import name_of
from knarr.kits.system.presence import exists
from knarr.manifests import directory, records
from knarr.status.reads import list_all

if TYPE_CHECKING:
    from knarr.manifests.state import FileState, ManifestError
    from knarr.status.document import ManifestFile, Manifests

ERRORS_SHOWN_MAX: Final = 5  # the most errors shown per file
MANIFEST_FAILING: Final = FaultType("ManifestFailing")
MANIFEST_PENDING: Final = FaultType("ManifestPending", "progressing")
_METADATA: Final = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json"
_SAVE_HINT: Final = "knarr tries again when you save the file; the other files do not wait for it"
_DELETED_HINT: Final = (
    "to create it again, `touch` the file; if a claim's data is only in a backup, first restore it"
    " (`knarr volume list`). A restart of this master applies the file too. If it is unwanted, take it out of the file"
)


def status(config: Config, is_ready: bool) -> Manifests:
    """Each file that is in the directory now, with the outcome for its current content."""
    if not config.manifests_dir:
        return {}
    root = Path(config.manifests_dir)
    try:
        state: dict[str, FileState] = json.loads(config.paths.manifest_state.read_bytes())
    except OSError, ValueError:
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
    return {"directory": str(root), "exists": exists(root), "files": files}


def _deleted_objects(config: Config, applied: dict[str, tuple[int, str]]) -> list[ManifestError]:
    """An error for each applied object that has been deleted since."""

    async def look_up(client: HttpClient) -> list[ManifestError]:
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

    return send_to_master(config, look_up, seconds=SECONDS_MAX) if applied else []


def _records(config: Config) -> dict[str, records.Record]:
    secrets = list_all(config, SECRETS.path(records.NAMESPACE), fieldSelector=f"type={records.SECRET_TYPE}")
    return {name_of(each): records.parse_record(each) for each in secrets}


def lines(manifests: Manifests) -> list[str]:
    if not manifests:
        return []
    applied = sum(not (each["pending"] or each["errors"]) for each in manifests["files"])
    summary = f"{applied} of {len(manifests['files'])} files applied" if manifests["exists"] else "does not exist"
    return [
        f"manifests   {manifests['directory']} ({summary})",
        *(f"            {each}" for file in manifests["files"] for each in _errors(file)),
    ]


def _errors(file: ManifestFile) -> list[str]:
    texts = []
    for each in file["errors"][:ERRORS_SHOWN_MAX]:
        place = f"{file['path']}, line {each['line']}" if each["line"] else file["path"]
        texts.append(f"{place}: {each['message']}")
    if (hidden := len(file["errors"]) - ERRORS_SHOWN_MAX) > 0:
        texts.append(f"{file['path']}: {hidden} more in `knarr status -o json`")
    return texts


def faults(manifests: Manifests, host: ObjectRef) -> Iterator[Finding]:
    for file in manifests.get("files") or ():
        fields = {"path": file["path"]}
        if file["errors"]:
            hint = _DELETED_HINT if file["errors"][0].get("deleted") else _SAVE_HINT
            yield MANIFEST_FAILING.finding(host, _errors(file)[0], hint, fields=fields)
        elif file["pending"]:
            message = f"{file['path']} is not applied yet"
            yield MANIFEST_PENDING.finding(host, message, "wait a few seconds", fields=fields)
