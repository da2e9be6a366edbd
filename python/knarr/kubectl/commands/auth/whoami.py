"""kubectl auth whoami"""

from typing import Final

from knarr.client.errors import Forbidden, NotFound
from knarr.kits.text.gofmt import format_value
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.printers.output import PRINT, format_printer
from knarr.kubectl.printers.tabwriter import Table
from knarr.kubectl.session import Session

_VERSION: Final = "authentication.k8s.io/v1"


def _whoami(session: Session, _line: Line) -> None:
    show = format_printer(session, session.flags.output, sort=False) if session.flags.output else None
    review = {"apiVersion": _VERSION, "kind": "SelfSubjectReview"}
    try:
        found = session.ask("POST", f"/apis/{_VERSION}/selfsubjectreviews", body=review)
    except Forbidden:
        raise CommandError(
            "the selfsubjectreviews API is not enabled in the cluster or you do not have permission to call it"
        ) from None
    except NotFound:
        raise CommandError("the selfsubjectreviews API is not enabled in the cluster") from None
    if show:
        return show(found)
    user = found["status"]["userInfo"]
    rows = [["ATTRIBUTE", "VALUE"]]
    rows += [[title, user[name]] for title, name in (("Username", "username"), ("UID", "uid")) if user.get(name)]
    rows += [["Groups", format_value(user["groups"])]] if user.get("groups") else []
    rows += [[f"Extra: {key}", format_value(values)] for key, values in sorted((user.get("extra") or {}).items())]
    session.say(Table().lines(rows), end="")


COMMAND = Command(usage="[-o FORMAT]", help="Print the user's name and groups.", run=_whoami, flags=PRINT)
