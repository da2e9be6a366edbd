"""Creates the objects that kubectl generates: `create deployment`, `run`, `expose` and similar commands. Their fields
are in the order of Kubernetes' types, and include the empty fields that kubectl prints with `--dry-run=client -o yaml`,
such as `status: {}`."""

import random
import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.client.protocol import Resource
from knarr.codec import JsonError, Quantity, QuantityError, json_dumps, json_loads
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.printers.output import DRY_RUN, PRINT, Printer, dry_run_mode, format_printer, result_printer
from knarr.kubectl.resource.local_patch import patch_locally
from knarr.kubectl.resource.mutation import (
    LAST_APPLIED,
    SAVE_CONFIG,
    VALIDATE,
    field_manager_flag,
    mutation_params,
    record_cause,
)
from knarr.kubectl.session import Object, Session

#: Flags of every generator.
CREATE: Final = (
    *PRINT,
    DRY_RUN,
    VALIDATE,
    SAVE_CONFIG,
    field_manager_flag("kubectl-create"),
)


def name_argument(line: Line) -> str:
    """The NAME argument, which must be the only word before any `--`. Raises UsageError."""
    words = line.before_dash
    if len(words) != 1:
        raise line.usage_error(f"exactly one NAME is required, got {len(words)}")
    return words[0]


def build_metadata(
    name: str = "", *, labels: Mapping[str, str] | None = None, annotations: Mapping[str, str] | None = None
) -> Object:
    meta: Object = {"name": name} if name else {}
    for field, values in (("labels", labels), ("annotations", annotations)):
        if values:
            meta[field] = {key: values[key] for key in sorted(values)}
    return meta


def new_object(session: Session, resource: Resource, meta: Object, **fields: Any) -> Object:
    """A new object. Its namespace is written into it only if the user has given one."""
    if resource.namespaced and session.flags.namespace:
        meta = {"name": meta["name"], "namespace": session.flags.namespace} | meta
    return {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": meta} | fields


def create_and_print(
    session: Session, resource: Resource, item: Object, failure: str = "", done: str = "created"
) -> None:
    """Create the object and print the result. If the server rejects it, raises CommandError with the prefix `failure`,
    or ApiError if there is no prefix."""
    show = typed_printer(session, done)
    show(post_object(session, resource, item, failure))


def create_new(session: Session, resource: Resource, meta: Object, failure: str = "", **fields: Any) -> None:
    """Build an object from its metadata and top-level fields, then create and print it."""
    create_and_print(session, resource, new_object(session, resource, meta, **fields), failure)


def typed_printer(session: Session, done: str) -> Printer:
    """Like `result_printer`, but JSON and KYAML keep the field order of Kubernetes' types instead of being sorted."""
    if session.flags.output in ("json", "kyaml"):
        return format_printer(session, session.flags.output, sort=False)
    return result_printer(session, done)


def post_object(session: Session, resource: Resource, item: Object, failure: str = "") -> Object:
    """Create the object and return the server's version, or `item` itself with --dry-run=client."""
    flags = session.flags
    parameters = mutation_params(flags)
    record_cause(session, item)
    if flags.save_config:
        configuration = json_dumps(item).decode() + "\n"
        item["metadata"].setdefault("annotations", {})[LAST_APPLIED] = configuration
    if dry_run_mode(flags) == "client":
        return item
    try:
        stored: Object = session.ask("POST", resource.path(session.namespace), parameters, item)
    except ApiError as error:
        if not failure:
            raise
        raise CommandError(f"{failure}{error.message}") from None
    return stored


# ---- parts of objects ----


def build_container(name: str, image: str, command: Iterable[str] = (), *, port: int | None = None) -> Object:
    ports = [] if port is None else [{"containerPort": port}]
    return {"name": name, "image": image, **non_empty(command=list(command), ports=ports), "resources": {}}


def pod_template(containers: list[Object], *, restart: str = "", labels: Mapping[str, str] | None = None) -> Object:
    return {
        "metadata": build_metadata(labels=labels),
        "spec": {"containers": containers} | non_empty(restartPolicy=restart),
    }


def env_variable(name: str, value: str) -> Object:
    return {"name": name} | non_empty(value=value)


def random_suffix() -> str:
    """Five random characters for a name. There are no vowels, to avoid forming words."""
    return "".join(random.choices("bcdfghjklmnpqrstvwxz2456789", k=5))


def non_empty(**fields: Any) -> Object:
    """The fields that have a value, in their order, like Go's `omitempty`."""
    return {name: value for name, value in fields.items() if value}


def parse_int_or_string(text: str) -> int | str:
    """Parse an IntOrString, such as a port or an amount."""
    return int(text) if re.fullmatch(r"[+-]?\d+", text) else text


def parse_labels(text: str) -> dict[str, str]:
    """Parse labels such as `a=b,c=d`. Raises CommandError."""
    found = {}
    for part in text.split(","):
        key, equals, value = part.partition("=")
        if not equals or "=" in value:
            raise CommandError(f"unexpected label spec: {part}")
        if not key:
            raise CommandError("unexpected empty label key")
        found[key] = value
    return found


def parse_quantities(text: str, problem: str = "invalid argument syntax") -> dict[str, str]:
    """Parse resource quantities such as `cpu=100m,memory=1Gi`. Raises CommandError."""
    found = {}
    for part in text.split(",") if text else ():
        name, equals, amount = part.partition("=")
        if not equals or "=" in amount:
            raise CommandError(f"{problem} {part}, expected <resource>=<value>")
        with as_command_error(QuantityError):
            found[name] = str(Quantity(amount))
    return found


OVERRIDES: Final = (
    Flag("overrides", "JSON that changes the new object."),
    Flag("override-type", "What this JSON is: a merge patch, a strategic merge patch, or a json patch.", "merge"),
)


def apply_overrides(item: Object, flags: Flags) -> Object:
    """The object with the changes of --overrides. Raises CommandError."""
    if not flags.overrides:
        return item
    with as_command_error(JsonError):
        patch = json_loads(flags.overrides)
    if flags.override_type not in ("json", "merge", "strategic"):
        raise CommandError(f"invalid override type: {flags.override_type}")
    return patch_locally(item, patch, flags.override_type)
