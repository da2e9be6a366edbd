"""`-o custom-columns=NAME:.metadata.name,PHASE:.status.phase`, and the same from a file.

Source: kubectl `pkg/cmd/get/customcolumn.go`.
"""

from knarr.client.jsonpath import JsonPath, PathError, normalize_path
from knarr.kits.system.bounded_read import FILE_BYTES_MAX
from knarr.kits.text.gofmt import format_value
from knarr.kubectl.errors import CommandError, as_command_error, format_open_error
from knarr.kubectl.printers.output import Printer, items_of
from knarr.kubectl.printers.tabwriter import Table, escape_controls
from knarr.kubectl.session import Object, Session


def custom_columns_printer(session: Session, output: str) -> Printer:
    """Build a printer for objects and Lists from the value of -o. Raises CommandError."""
    name, _, argument = output.partition("=")
    argument = argument or session.flags.template
    if not argument:
        raise CommandError("custom-columns format specified but no custom columns given")
    pairs = _read_column_file(session, argument) if name == "custom-columns-file" else _parse_column_spec(argument)
    with as_command_error(PathError):
        paths = [JsonPath(normalize_path(path)) for _, path in pairs]
    table = Table()
    heads = [] if session.flags.no_headers and name == "custom-columns" else [[head for head, _ in pairs]]

    def show(item: Object) -> None:
        rows = [[_format_cell(path, each) for path in paths] for each in items_of(item)]
        session.say(table.lines(heads + rows), end="")
        heads.clear()

    return show


def _parse_column_spec(text: str) -> list[tuple[str, str]]:
    pairs = []
    for part in text.split(","):
        head, colon, path = part.partition(":")
        if not colon or ":" in path:
            raise CommandError(f"unexpected custom-columns spec: {part}, expected <header>:<json-path-expr>")
        pairs.append((head, path))
    return pairs


def _read_column_file(session: Session, name: str) -> list[tuple[str, str]]:
    """Read a columns file: headers in the first line, paths in the second."""
    try:
        lines = session.read_file(name, FILE_BYTES_MAX).decode(errors="replace").splitlines()
    except OSError as error:
        raise CommandError(f"error reading template {name}, {format_open_error(error)}\n") from None
    if len(lines) < 2:
        missing = "spec" if lines else "header"
        raise CommandError(
            f"invalid template, missing {missing} line. Expected format is one line of space separated headers, "
            "one line of space separated column specs."
        )
    heads, paths = lines[0].split(), lines[1].split()
    if len(heads) != len(paths):
        raise CommandError(f"number of headers ({len(heads)}) and field specifications ({len(paths)}) don't match")
    return list(zip(heads, paths, strict=True))


def _format_cell(path: JsonPath, item: Object) -> str:
    try:
        found = path.find(item)
    except PathError as error:
        raise CommandError(str(error)) from None
    cells = [escape_controls(format_value(value)) for values in found for value in values]
    return ",".join(([] if found and found[0] else ["<none>"]) + cells)
