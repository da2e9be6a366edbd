"""Suggests a fix for each field error (StatusCause) in a failed validation by the server."""

import re
import shlex
from collections.abc import Iterator
from difflib import get_close_matches
from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.files.documents import FieldPath
from knarr.files.field_paths import format_path, steps_to
from knarr.kubectl.hints.field_names import SPLIT_ITEM_CURE, is_split_item, same_name
from knarr.kubectl.hints.mistake import Mistake
from knarr.kubectl.session import Object, Session

#: A command in a hint repeats these flags, so that it reaches the same cluster.
_CLUSTER_FLAGS: Final = ("kubeconfig", "context", "cluster", "server")
_IMMUTABLE: Final = "immutable|may not change|may not be changed|cannot change|updates to statefulset spec"
#: Each entry is (pattern for `Kind field`, pattern for the message, fix). The first matching entry is used.
#: In a fix, {delete} is replaced by the command that deletes the object.
_CURES: Final = (
    (
        "^Job ",
        _IMMUTABLE,
        "a Job cannot be changed, so this one has not run; give it a new name for each release, or first run: {delete}",
    ),
    (
        "^PersistentVolumeClaim ",
        f"{_IMMUTABLE}|less than",
        "a claim can only grow; keep its earlier values, or use a new name. Deleting the claim deletes its data",
    ),
    (
        "^(PersistentVolume|Namespace|CustomResourceDefinition) ",
        _IMMUTABLE,
        "cannot be changed; keep its earlier value",
    ),
    ("^Pod ", _IMMUTABLE, "little of a Pod can be changed; use a Deployment, or first run: {delete}"),
    (
        "^StatefulSet ",
        _IMMUTABLE,
        "selector, serviceName, podManagementPolicy and volumeClaimTemplates cannot be changed; keep them, or first"
        " run: {delete} --cascade=orphan",
    ),
    (
        "^(Deployment|DaemonSet|ReplicaSet) ",
        _IMMUTABLE,
        "cannot be changed; keep its earlier value, or stop its pods and start anew: {delete}",
    ),
    ("", _IMMUTABLE, "cannot be changed; keep its earlier value, or use a new name"),
    (r"^(Cron)?Job .*\.restartPolicy$", "", "a Job's pod needs `restartPolicy: Never` or OnFailure"),
    (r"template\.spec\.restartPolicy$", "", "remove it: these pods always restart. For work that ends, use a Job"),
    (r"\.labels$", "`selector` does not match", "give the template all the labels of spec.selector.matchLabels"),
    (r" spec\.selector$", "^Required|empty selector", "add `selector: {matchLabels: LABELS}` with the pods' labels"),
    (r"volumeMounts\[\d+\]\.name$", "^Not found", "no valid volume has this name; define it in the pod's `volumes`"),
    (r"Probe$", "must specify a handler", "add httpGet, tcpSocket, grpc or exec"),
    (r"[pP]ort$", r'"\d+".*at least one letter', "remove the quotes around the number"),
    (r"\.nodePort$", "valid range", "remove it to get a free one; for a low port, use type LoadBalancer"),
    (r"^Service spec\.ports$", "^Required", "add the ports, such as `- {port: 80, targetPort: 8000}`"),
    (r"^Service spec\.ports\[\d+\]\.name$", "^Required", "give each port a name if there are several"),
    (r"\.accessModes$", "^Required", "add `accessModes: [ReadWriteOnce]`"),
    (r"\.resources\[storage\]$", "^Required", "add `resources: {requests: {storage: 1Gi}}`"),
    (r"\.pathType$", "^Required", "add `pathType: Prefix`"),
    (r"\.resources\.requests", "less than or equal to", "lower the request, or raise the limit"),
    (r"env\[\d+\]\.name$", "^Invalid", "write the variable as `{name: NAME, value: VALUE}`"),
    (r"\.schedule$", "^Invalid", 'write five fields in quotes, such as "0 3 * * *"'),
    (r"\.(labels|matchLabels|selector)$", "regex used", "use letters and digits, with `-`, `_` or `.` between them"),
    ("", r"\bin body must be of type string", "must be a string; put it in quotes"),
    ("", "between 0 and 0777", "write the mode with a leading zero, such as 0644; in JSON that is 420"),
    ("", "^Duplicate", "this value is used twice; make each one unique"),
)
#: Groups of mutually exclusive fields. The key is a phrase from the server's error message for that group.
_RIVALS: Final = {
    "more than 1 handler type": ("exec", "httpGet", "tcpSocket", "grpc", "sleep"),
    "when `value` is not empty": ("value", "valueFrom"),
    "more than one field specified": ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"),
    "when strategy `type` is 'Recreate'": ("type", "rollingUpdate"),
}
_LIVE_RIVAL_CURE: Final = (
    "conflicts with a field that only the object in the cluster has; add that field with the value null to remove it,"
    " or use `knarr replace -f`"
)
#: Matches the error type and the value at the start of a message. Hints omit the value, which may be long or secret.
_SHOWN_VALUE: Final = re.compile(r'[A-Z][a-z ]+(: ("(\\.|[^"\\])*"|[\[{].*[\]}]|[^\s:]+(?=:)))?(: |$)', re.DOTALL)


def mistakes_of(session: Session, document: Object, error: ApiError) -> Iterator[Mistake]:
    for cause in error.causes():
        field = cause.get("field") or ""
        if field in ("", "patch", "<nil>"):
            continue
        message = cause.get("message") or ""
        path = tuple(steps_to(field, document))
        value = _value_at(document, path)
        if isinstance(value, dict) and (key := _entry_named_in(message, value)):
            path = (*path, key)
        cure = _cure_from_neighbours(document, field, message) or _cure(session, document, field, message, value)
        yield Mistake(path, cure, field)


def _value_at(document: Object, path: FieldPath) -> Any:
    value: Any = document
    for step in path:
        value = value[step]
    return value


def _cure_from_neighbours(document: Object, field: str, message: str) -> str:
    """The fix for a mistake that can be recognized only from the neighbouring fields, or ""."""
    outer = field if "more than one field" in message else field.rpartition(".")[0]
    path = tuple(steps_to(outer, document))
    parent = _value_at(document, path)
    if format_path(path) != outer or not path or not isinstance(parent, dict):
        return ""
    if message.startswith("Required") and field.endswith("].name") and isinstance(path[-1], int):
        return SPLIT_ITEM_CURE if is_split_item(_value_at(document, path[:-1]), path[-1]) else ""
    rivals = next((names for words, names in _RIVALS.items() if words in message), ())
    if "more than 1 volume type" in message and isinstance(path[-1], int):
        rivals = tuple(parent.keys() - {"name"})
    return _LIVE_RIVAL_CURE if sum(parent.get(each) is not None for each in rivals) == 1 else ""


def _entry_named_in(message: str, mapping: Object) -> str:
    """Find the entry whose key or value the message quotes. Returns the entry's key, or "".

    This is needed because the server's error for an invalid label names only the mapping and the invalid text.
    """
    entries = ((key, text) for key, value in mapping.items() for text in (key, value))
    return next((key for key, text in entries if message.startswith(f'Invalid value: "{text}"')), "")


def _cure(session: Session, document: Object, field: str, message: str, value: Any) -> str:
    subject = f"{document['kind']} {field}"
    for where, words, cure in _CURES:
        if re.search(where, subject) and re.search(words, message):
            return cure.replace("{delete}", _delete_command(session, document))
    shown = _SHOWN_VALUE.match(message)
    detail = message[shown.end() :] if shown else message
    if message.startswith("Required value"):
        return f"is missing; {detail or 'add it'}"
    if message.startswith("Unsupported value") and (choices := re.findall(r'"([^"]+)"', detail)):
        near = same_name(str(value), choices) or next(iter(get_close_matches(str(value), choices, 1)), "")
        return f"write {near}" if near else f"write one of {', '.join(choices)}"
    if re.search("RFC 1123|DNS-1035", detail) and isinstance(value, str):
        valid = re.sub(r"[^a-z0-9]+", "-", value.lower()).strip("-")
        example = f", such as {valid}" if valid not in ("", value) and "$" not in value else ", and begin with a letter"
        return f"use lower-case letters, digits and `-`{example}"
    return detail.partition(" (e.g. ")[0] or "correct this value"


def _delete_command(session: Session, document: Object) -> str:
    metadata = document["metadata"]
    namespace = ["-n", metadata["namespace"]] if metadata.get("namespace") else []
    cluster = [f"--{name}={text}" for name, text in session.flags.typed if name in _CLUSTER_FLAGS]
    words = ["knarr", "delete", document["kind"].lower(), metadata.get("name") or "NAME"]
    return shlex.join([*words, *namespace, *cluster])
