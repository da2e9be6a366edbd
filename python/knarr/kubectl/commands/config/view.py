"""kubectl config view"""

import base64
from typing import Final

from knarr.kits.system.bounded_read import read_file
from knarr.kubectl.command import Command
from knarr.kubectl.config.files import PATH_FIELDS, Kubeconfigs
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import PRINT, format_printer
from knarr.kubectl.session import Session

_HIDDEN: Final = {
    "certificate-authority-data": "DATA+OMITTED",
    "client-certificate-data": "DATA+OMITTED",
    "client-key-data": "DATA+OMITTED",
    "token": "REDACTED",
    "password": "REDACTED",
}


def _view(session: Session, line: Line) -> None:
    flags = line.flags
    if line.words:
        raise line.usage_error(f"unexpected arguments: [{' '.join(line.words)}]")
    if not flags.merge and not flags.kubeconfig:
        raise CommandError("if merge==false a precise file must be specified")
    config = Kubeconfigs(session)
    show = format_printer(session, flags.output or "yaml", sort=False)
    if flags.minify:
        _minify(config, flags.context)
    if flags.flatten:
        _flatten(config)
    elif not flags.raw:
        for entries in config.sections.values():
            for name, content in entries.items():
                hidden = {field: text for field, text in _HIDDEN.items() if content.get(field)}
                entries[name] = content | hidden
    show(config.document())


def _minify(config: Kubeconfigs, context: str) -> None:
    """Keep the current context, its cluster and its user."""
    config.current = context or config.current
    if not config.current:
        raise CommandError("current-context must exist in order to minify")
    chosen = config.sections["contexts"].get(config.current)
    if chosen is None:
        raise CommandError(f"cannot locate context {config.current}")
    names = {"contexts": config.current, "clusters": chosen.get("cluster"), "users": chosen.get("user")}
    for section, name in names.items():
        entries = config.sections[section]
        if name and name not in entries:
            raise CommandError(f"cannot locate {section.removesuffix('s')} {name}")
        config.sections[section] = {name: entries[name]} if name else {}


def _flatten(config: Kubeconfigs) -> None:
    """Replace the names of files by their content."""
    for section, fields in PATH_FIELDS.items():
        for name, content in config.sections[section].items():
            for field in fields:
                file = content.pop(field, None)
                if file and content.get(f"{field}-data"):
                    raise CommandError("cannot have values for both path and contents")
                if file:
                    data = read_file(config.folder(section, name) / file)
                    content[f"{field}-data"] = base64.b64encode(data).decode()


COMMAND = Command(
    usage="[--minify] [--flatten] [--raw] [-o FORMAT]",
    help="Print the merged kubeconfig. Secrets are left out.",
    run=_view,
    flags=(
        *PRINT,
        Flag("raw", "Print certificates and secrets, too.", default=False),
        Flag("flatten", "Print the content of certificate files instead of their names.", default=False),
        Flag("merge", "Merge all kubeconfigs. false: show only that of --kubeconfig.", default=True),
        Flag("minify", "Print only what the current context uses.", default=False),
    ),
)
