"""How a command prints an object: `-o name`, json, yaml, jsonpath=..., go-template=....

Source: cli-runtime `pkg/genericclioptions/print_flags.go`.
"""

from collections.abc import Callable
from functools import cache
from typing import Final

from knarr.codec import json_dumps, yaml_dump
from knarr.kits.text.gofmt import sort_keys
from knarr.kits.text.printing import echo, escape_line
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags
from knarr.kubectl.session import Object, Session
lazy from knarr.kubectl.printers import templates
lazy from knarr.kubectl.printers.kyaml import kyaml_dump

PRINT: Final = (
    Flag("output", "The output format: json, yaml, kyaml, name, jsonpath=..., go-template=....", short="o"),
    Flag("template", "The template of -o go-template, or the file with it of -o go-template-file."),
    Flag("allow-missing-template-keys", "Ignore fields of a template that the object lacks.", default=True),
    Flag("show-managed-fields", "Keep managedFields in JSON and YAML.", default=False),
)
_BARE: Final = "unchanged"  # `--dry-run` without a value
DRY_RUN: Final = Flag("dry-run", "none, client (only print), or server (send, but store nothing).", "none", bare=_BARE)

DRY_RUN_SUFFIXES: Final = {"none": "", "client": " (dry run)", "server": " (server dry run)"}
NO_HEADERS: Final = Flag("no-headers", "Print a table without its first line.", default=False)
TEMPLATES: Final = ("go-template", "go-template-file", "template", "templatefile")
JSONPATHS: Final = ("jsonpath", "jsonpath-as-json", "jsonpath-file")
ENCODINGS: Final = ("json", "kyaml", "yaml")
FORMATS: Final = (*TEMPLATES[:2], "json", *JSONPATHS, "kyaml", "name", *TEMPLATES[2:], "yaml")

Printer = Callable[[Object], None]


def dry_run_mode(flags: Flags) -> str:
    """The dry-run mode: none, client or server. Raises CommandError."""
    text: str = flags.dry_run if "dry-run" in flags else "none"
    if text in ("none", "client", "server"):
        return text
    if text in (_BARE, "true", "false"):
        meant = "none" if text == "false" else "client"
        _warn_deprecated("--dry-run" if text == _BARE else f"--dry-run={text}", f"--dry-run={meant}")
        return meant
    raise CommandError(f'Invalid dry-run value ({text}). Must be "none", "server", or "client".')


@cache
def _warn_deprecated(flag: str, instead: str) -> None:
    """Warn about a deprecated flag, once per process."""
    echo(f"Warning: {flag} is deprecated and can be replaced with {instead}.", err=True)


def result_printer(session: Session, operation: str) -> Printer:
    """The printer of a command that changes objects. Without -o, it prints `pod/web OPERATION`."""
    flags = session.flags
    operation += DRY_RUN_SUFFIXES[dry_run_mode(flags)]
    if flags.output in ("", "name"):
        if flags.template:
            return format_printer(session, "go-template")
        text = "" if flags.output else f" {operation}"
        return lambda item: session.say(escape_line(name_of(item)) + text)
    return format_printer(session, flags.output)


def format_printer(session: Session, output: str, allowed: tuple[str, ...] = FORMATS, *, sort: bool = True) -> Printer:
    """The printer for an output format. `sort` sorts the fields in JSON. Raises CommandError."""
    name, _, argument = (output.lower() if output.lower() in ("name", *ENCODINGS) else output).partition("=")
    if name not in allowed:
        raise unknown_format_error(output, allowed)
    if name == "name":
        return lambda item: session.say("".join(f"{escape_line(name_of(each))}\n" for each in items_of(item)), end="")
    if name in ENCODINGS:
        return _encoding_printer(session, name, sort=sort)
    template = templates.compile_template(session, name, argument or session.flags.template)
    return lambda item: session.write(template(item))


def unknown_format_error(output: str, allowed: tuple[str, ...]) -> CommandError:
    problem = f'unable to match a printer suitable for the output format "{output}"'
    return CommandError(f"{problem}, allowed formats are: {','.join(sorted(allowed))}")


def _encoding_printer(session: Session, name: str, *, sort: bool) -> Printer:
    count = 0

    def show(item: Object) -> None:
        nonlocal count
        count += 1
        session.say("---\n" if count > 1 and name == "yaml" else "", end="")
        session.write(encode(hide_managed_fields(item, session.flags), name, sort=sort))

    return show


def items_of(item: Object) -> list[Object]:
    """The items of a List, or the object itself."""
    items = item.get("items")
    return items if isinstance(items, list) else [item]


def encode(item: Object, output: str, *, sort: bool = True) -> str:
    """Encode an object as JSON, YAML or KYAML."""
    if output == "yaml":
        return yaml_dump(item)
    ordered = sort_keys(item) if sort else _kind_first(item)
    if output == "kyaml":
        return kyaml_dump(ordered)
    return json_dumps(ordered, indent=4).decode() + "\n"


def _kind_first(item: Object) -> Object:
    """Put the kind first, as kubectl does for built-in types."""
    if isinstance(item.get("items"), list):
        item = item | {"items": [_kind_first(each) for each in item["items"]]}
    return {key: item[key] for key in ("kind", "apiVersion") if key in item} | item


def hide_managed_fields(item: Object, flags: Flags) -> Object:
    """Remove managedFields, unless --show-managed-fields is set."""
    if flags.show_managed_fields:
        return item
    if "items" in item:
        return item | {"items": [hide_managed_fields(each, flags) for each in item["items"]]}
    return without_metadata(item, "managedFields") if "metadata" in item else item


def without_metadata(item: Object, field: str) -> Object:
    """A copy of the object without one field of its metadata."""
    return item | {"metadata": {key: value for key, value in (item["metadata"] or {}).items() if key != field}}


def name_of(item: Object) -> str:
    """The qualified name, such as `pod/web` or `deployment.apps/web`."""
    group = item.get("apiVersion", "").rpartition("/")[0]
    kind = item.get("kind", "").lower()
    name = (item.get("metadata") or {}).get("name") or "<unknown>"
    return f"{kind}.{group}/{name}" if group else f"{kind}/{name}"
