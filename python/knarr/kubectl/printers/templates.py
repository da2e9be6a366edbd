"""The formats of `-o` with a template: jsonpath=..., go-template=..., and their variants that read it from a file.

Source: cli-runtime `pkg/genericclioptions/jsonpath_flags.go`, `template_flags.go`, and `pkg/printers`.
"""

import json
from collections.abc import Callable
from typing import Final

from knarr.kits.system.bounded_read import FILE_BYTES_MAX
from knarr.kits.text.gofmt import format_go_syntax, format_value, quoted
from knarr.kubectl.errors import CommandError, as_command_error, format_open_error
from knarr.kubectl.session import Object, Session
lazy from knarr.client.jsonpath import JsonPath, PathError
lazy from knarr.kubectl import gotemplate

_FROM_FILE: Final = ("jsonpath-file", "go-template-file", "templatefile")

Template = Callable[[Object], str]


def compile_template(session: Session, name: str, argument: str) -> Template:
    """Compile the template of the format `name`, such as `jsonpath`. `argument` is the template itself, or its file.
    Raises CommandError."""
    if not argument:
        raise CommandError("template format specified but no template given")
    title = argument  # what an error calls the template: its text, or its file
    if name in _FROM_FILE:
        try:
            argument = session.read_file(argument, FILE_BYTES_MAX).decode(errors="replace")
        except OSError as error:
            raise CommandError(f"error reading --template {argument}, {format_open_error(error)}") from None
    allow_missing: bool = session.flags.allow_missing_template_keys
    if name.startswith("jsonpath"):
        return _compile_jsonpath(argument, title, allow_missing, as_json=name == "jsonpath-as-json")
    return _compile_go_template(session, argument, title, allow_missing)


def _compile_jsonpath(template: str, title: str, allow_missing: bool, *, as_json: bool) -> Template:
    with as_command_error(PathError, f"error parsing jsonpath {title}, "):
        path = JsonPath(template, allow_missing=allow_missing)

    def show(item: Object) -> str:
        try:
            return path.json(item) if as_json else path.text(item)
        except PathError as error:
            raise CommandError(
                f"error executing jsonpath {quoted(template)}: Error executing template: {error}. "
                f"Printing more information for debugging the template:\n\ttemplate was:\n\t\t{template}\n"
                f"\tobject given to jsonpath engine was:\n\t\t{format_go_syntax(item)}\n\n\n"
            ) from None

    return show


def _compile_go_template(session: Session, template: str, title: str, allow_missing: bool) -> Template:
    with as_command_error(gotemplate.TemplateError, f"error parsing template {title}, template: output:"):
        compiled = gotemplate.Template(template, allow_missing=allow_missing)

    def show(item: Object) -> str:
        try:
            return compiled.text(item)
        except gotemplate.TemplateError as error:
            message = f"template: output:{error}"
            data = json.dumps(item, separators=(",", ":"), sort_keys=True, ensure_ascii=False)
            session.say(
                f"Error executing template: {message}. Printing more information for debugging the template:\n"
                f"\ttemplate was:\n\t\t{template}\n\traw data was:\n\t\t{data}\n"
                f"\tobject given to template engine was:\n\t\t{format_value(item)}\n"
            )
            raise CommandError(f"error executing template {quoted(template)}: {message}") from None

    return show
