"""kubectl config get-contexts"""

from knarr.kubectl.command import Command
from knarr.kubectl.config.files import Kubeconfigs
from knarr.kubectl.errors import CommandError, raise_all
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import NO_HEADERS
from knarr.kubectl.printers.tabwriter import Table
from knarr.kubectl.session import Session


def _get_contexts(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.output not in ("", "name"):
        where = "is not available in kubectl config get-contexts"
        raise CommandError(f"--output {flags.output} {where}; resetting to default output format")
    config = Kubeconfigs(session)
    contexts = config.sections["contexts"]
    names = sorted(name for name in line.words or contexts if name in contexts)
    if flags.output:
        session.say("".join(f"{name}\n" for name in names), end="")
    else:
        rows = [] if flags.no_headers else [["CURRENT", "NAME", "CLUSTER", "AUTHINFO", "NAMESPACE"]]
        for name in names:
            fields = [contexts[name].get(field) or "" for field in ("cluster", "user", "namespace")]
            rows.append(["*" if name == config.current else "", name, *fields])
        session.say(Table().lines(rows), end="")
    raise_all([CommandError(f"context {name} not found") for name in line.words if name not in contexts])


COMMAND = Command(
    usage="[NAME...] [-o name]",
    help="List the contexts of the kubeconfig.",
    run=_get_contexts,
    flags=(
        Flag("output", "name: print names only.", short="o"),
        NO_HEADERS,
    ),
)
