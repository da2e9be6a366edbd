"""Detects that a command is meant for another project of the same name, or omits one of the project's Compose files."""

import json
import os
import shlex
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.compose.convert import Application
from knarr.compose.names import object_name, reference_to
from knarr.compose.stored import Stored, service_of
from knarr.kits.objects import Object, annotations_of, name_of

#: On the project's NetworkPolicy: where `up` last ran, unless -p named the project.
DIRECTORY: Final = "knarr.dev/compose-directory"
#: On the same NetworkPolicy: the Compose files of the last `up`.
FILES: Final = "knarr.dev/compose-files"


def check_directory(stored: Stored, directory: Path | None) -> None:
    """Raises Refusal if the project belongs to another directory. Also raises ApiError.

    If the earlier directory does not exist here, the project has moved or was started on another machine. It then
    counts as the same project.
    """
    for policy in stored.own("NetworkPolicy") if directory else ():
        earlier = (policy["metadata"].get("annotations") or {}).get(DIRECTORY)
        if (
            directory
            and earlier
            and Path(earlier).name == directory.name
            and _is_other_directory(Path(earlier), directory)
        ):
            problem = f"the project in the namespace {stored.namespace} was started in {earlier}"
            raise Refusal(
                problem, "give this project another name with -p. If it is the same one, confirm its name with -p"
            )


def _is_other_directory(earlier: Path, directory: Path) -> bool:
    try:
        return not earlier.samefile(directory)
    except OSError:
        return False


def files_annotation(files: Sequence[Path]) -> dict[str, str]:
    return {FILES: json.dumps(list(map(str, files)))}


def check_files(stored: Stored, application: Application, files: Sequence[Path], inactive: Collection[str]) -> None:
    """Raises Refusal if `up` lacks a Compose file that the last `up` read, and would remove a server or an address."""
    recorded = (annotations_of(each).get(FILES, "[]") for each in stored.own("NetworkPolicy"))
    earlier = [Path(name) for each in recorded for name in json.loads(each)]
    names = {each.name for each in files}  # A new checkout has the same files in another directory.
    omitted = [each for each in earlier if each.name not in names and os.path.isfile(each)]
    if not omitted:
        return
    wanted = set(map(reference_to, application.objects()))
    untouched = set(map(object_name, inactive))
    lost = [
        reference_to(each)
        for each in stored.own("Deployment", "Ingress", "Service")
        if each["kind"] != "Service" or each["spec"]["type"] != "ClusterIP"
        if reference_to(each) not in wanted and service_of(each) not in untouched
    ]
    if lost:
        flags = shlex.join(word for each in earlier for word in ("-f", str(each)))
        raise Refusal(
            f"the last `up` also read {', '.join(map(str, omitted))}. This one would remove {', '.join(lost)}",
            f"run `knarr compose {flags} up`. To remove them, add --remove-orphans instead",
        )


def check_services(stored: Stored, workloads: Sequence[Object], names: Collection[str]) -> None:
    """Raises Refusal if `up` would remove every service that runs."""
    present = sorted(map(name_of, workloads))
    if present and not set(present).intersection(names):
        problem = f"a project of this name runs in the namespace {stored.namespace}, with only other services"
        hint = "give this project another name with -p. To replace those services, first run `knarr compose down`"
        raise Refusal(f"{problem}: {', '.join(present)}", hint)
