"""kubectl set env: changes the environment variables of containers, or prints them."""

import base64
import re
from collections.abc import Iterator
from typing import Final

from knarr.client.errors import ApiError
from knarr.kits.system.bounded_read import read_stdin
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import env_variable
from knarr.kubectl.resource.update import CONTAINERS, SET_FLAGS, fetch_all, matching_containers, pod_spec, set_fields
from knarr.kubectl.session import Object, Session
from knarr.values import variable
lazy from knarr.kubectl.describe.containers import resource_amount

#: The kinds whose keys can become variables. Each maps to the valueFrom field that refers to such a key.
_SOURCES: Final = {"Secret": "secretKeyRef", "ConfigMap": "configMapKeyRef"}


def _set_env(session: Session, line: Line) -> None:
    flags = line.flags
    resources, words = _split_arguments(line.words)
    if not flags.filename and not resources:
        raise CommandError("one or more resources must be specified as <resource> <name> or <resource>/<name>")
    if flags.list and flags.output:
        raise CommandError("--list and --output may not be specified together")
    if flags.keys and not flags.from_:
        raise CommandError("when specifying --keys, a configmap or secret must be provided with --from")
    wanted, removed = parse_env_changes([*flags.env, *words])
    if flags.from_:
        wanted += _import_variables(session, flags)
    wanted = [each | {"name": flags.prefix + each["name"]} for each in wanted]

    def change(item: Object) -> None:
        containers = list(matching_containers(pod_spec(item), flags.containers))
        if not containers:
            name = f"{item['kind']}/{item['metadata']['name']}"
            session.warn(f'Warning: {name} does not have any containers matching "{flags.containers}"')
        for container in containers:
            env = container.get("env") or []
            if not flags.overwrite:
                _check_overwrites(env, wanted)
            changed = update_variables(env, wanted, removed)
            if flags.list:
                session.say(f"# {item['kind']} {item['metadata']['name']}, container {container['name']}")
                _print_variables(session, item, container, changed)
            elif changed or env:
                container["env"] = changed

    failure = "failed to patch env update to pod template: "
    set_fields(session, line, resources, change, done="env updated", failure=failure)


def _split_arguments(words: list[str]) -> tuple[list[str], list[str]]:
    """Split the arguments into object names and variable changes."""
    is_change = [bool(re.fullmatch(r"(?s).+=.*", word)) or word.endswith("-") for word in words]
    first = is_change.index(True) if True in is_change else len(words)
    if not all(is_change[first:]):
        raise CommandError(f"all resources must be specified before environment changes: {' '.join(words)}")
    return words[:first], words[first:]


def parse_env_changes(words: list[str]) -> tuple[list[Object], list[str]]:
    """The variables to set (`A=b`, or `-` for lines of standard input) and the names to remove (`A-`). Raises
    CommandError."""
    wanted: list[Object] = []
    removed = []
    for word in words:
        name, equals, value = word.partition("=")
        if word == "-":
            wanted += _read_stdin_variables()
        elif equals:
            if problems := variable(name):
                raise CommandError(f'"{name}" is not a valid key name: {";".join(problems)}')
            wanted.append(env_variable(name, value))
        elif word.endswith("-"):
            removed.append(word[:-1])
        else:
            raise CommandError(f"unknown environment variable: {word}")
    if {each["name"] for each in wanted} & {*removed}:
        raise CommandError("can not both modify and remove the same environment variable in the same command")
    return wanted, removed


def _read_stdin_variables() -> Iterator[Object]:
    for line in re.split("\r?\n", read_stdin().decode(errors="replace")):
        name, equals, value = line.partition("#")[0].partition("=")
        if equals:
            yield env_variable(name, value)


def _import_variables(session: Session, flags: Flags) -> list[Object]:
    """Build variables that refer to the keys of a ConfigMap or Secret. --from names that object."""
    items, errors = fetch_all(session, Line(flags.without("filename", "all", "selector"), [flags.from_]))
    raise_all(errors)
    found = []
    for item in (item.object for item in items):
        field = _SOURCES.get(item["kind"])
        if field is None:
            raise CommandError("unsupported resource specified in --from")
        for key in sorted(item.get("data") or {}):
            if flags.keys and key not in flags.keys:
                continue
            name = re.sub("[^a-zA-Z0-9_]", "_", key).upper()
            if name != key:
                session.warn(f"Warning: key {key} transferred to {name}")
            found.append({"name": name, "valueFrom": {field: {"name": item["metadata"]["name"], "key": key}}})
    return found


def _check_overwrites(env: list[Object], wanted: list[Object]) -> None:
    values = {each["name"]: each.get("value", "") for each in env}
    for name, value in ((each["name"], each.get("value", "")) for each in wanted):
        if values.get(name, value) != value:
            raise CommandError(f"'{name}' already has a value ({values[name]}), and --overwrite is false")


def update_variables(env: list[Object], wanted: list[Object], removed: list[str]) -> list[Object]:
    """Return the new env: existing variables keep their position. For a duplicate name, the first value wins."""
    unwanted = set(removed)
    new = {each["name"]: each for each in reversed(wanted) if each["name"] not in unwanted}
    kept = {each["name"]: new.get(each["name"], each) for each in env if each["name"] not in unwanted}
    return [*kept.values(), *(new[name] for name in reversed(new) if name not in kept)]


def _print_variables(session: Session, item: Object, container: Object, env: list[Object]) -> None:
    failures: dict[str, list[str]] = {}
    for each in env:
        if session.flags.resolve and "valueFrom" in each:
            try:
                each = env_variable(each["name"], _resolve_value(session, item, container, each["valueFrom"]))
            except (ApiError, CommandError) as error:
                reason = error.message if isinstance(error, ApiError) else str(error)
                failures.setdefault(reason, []).append(each["name"])
        session.say(_format_variable(each))
    for names, reason in sorted((", ".join(sorted(names)), reason) for reason, names in failures.items()):
        session.warn(f"error retrieving reference for {names}: {reason}")


def _resolve_value(session: Session, item: Object, container: Object, source: Object) -> str:
    """Resolve a valueFrom. As in kubectl, a fieldRef reads the object itself, not one of its pods. Raises
    ApiError, CommandError."""

    def read_key(resource: str, what: str, reference: Object) -> str:
        name, key = reference["name"], reference["key"]
        namespace = item["metadata"].get("namespace") or session.namespace
        data: dict[str, str] = session.get(f"/api/v1/namespaces/{namespace}/{resource}/{name}").get("data") or {}
        if key not in data:
            raise CommandError(f"key {key} not found in {what} {name}")
        return data[key]

    match source:
        case {"configMapKeyRef": reference}:
            return read_key("configmaps", "config map", reference)
        case {"secretKeyRef": reference}:
            return base64.b64decode(read_key("secrets", "secret", reference)).decode(errors="surrogateescape")
        case {"resourceFieldRef": reference}:
            return resource_amount(reference["resource"], reference.get("divisor") or "0", container)
        case {"fieldRef": {"fieldPath": path}}:
            if found := re.fullmatch(r"metadata\.(labels|annotations)\['(.*)'\]", path):
                return str((item["metadata"].get(found[1]) or {}).get(found[2], ""))
            if path not in ("metadata.name", "metadata.namespace", "metadata.uid"):
                raise CommandError(f"unsupported fieldPath: {path}")
            return str(item["metadata"].get(path.removeprefix("metadata."), ""))
    raise CommandError("invalid valueFrom")


def _format_variable(found: Object) -> str:
    source = found.get("valueFrom")
    if source is None:
        return f"{found['name']}={found.get('value', '')}"
    (kind, reference), *_ = source.items()
    match kind:
        case "configMapKeyRef":
            text = f"configmap {reference['name']}, key {reference['key']}"
        case "secretKeyRef":
            text = f"secret {reference['name']}, key {reference['key']}"
        case "fieldRef":
            text = f"field path {reference['fieldPath']}"
        case "resourceFieldRef":
            container = f"{reference['containerName']}/" if reference.get("containerName") else ""
            text = f"resource field {container}{reference['resource']}"
        case _:
            text = "invalid valueFrom"
    return f"# {found['name']} from {text}"


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) [NAME=VALUE...] [NAME-...] [--list] [flags]",
    help="Change the environment variables of containers. NAME- removes one.",
    run=_set_env,
    flags=(
        *SET_FLAGS,
        CONTAINERS,
        Flag("env", "A variable to set: NAME=VALUE. May be repeated.", (), short="e"),
        Flag("from", "Set a variable for each key of this object: configmap/NAME or secret/NAME."),
        Flag("keys", "Only these keys of the object of --from.", (), commas=True),
        Flag("prefix", "Put this before the names of the variables."),
        Flag("list", "Print the variables instead of changing them.", default=False),
        Flag("resolve", "With --list: print the values that references stand for, also of Secrets.", default=False),
        Flag("overwrite", "Variables that exist may get another value.", default=True),
    ),
)
