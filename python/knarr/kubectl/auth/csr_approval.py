"""`certificate approve` and `certificate deny`, which differ only in the condition that they add.

Source: kubectl `pkg/cmd/certificates/certificates.go`.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from knarr.client.errors import Conflict
from knarr.kits.text.timestamps import format_time
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, collect_errors, raise_all
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.printers.output import PRINT, result_printer
from knarr.kubectl.resource.builder import FILES, read_manifests
from knarr.kubectl.session import Object, Place, Session

_ATTEMPTS: Final = 10
_OPPOSITE: Final = {"Approved": "Denied", "Denied": "Approved"}


def decision_command(verb: str, condition: str) -> Command:
    """Build the command for a verb, such as `approve`. The command adds `condition`, such as `Approved`."""
    return Command(
        usage="NAME... | -f FILE",
        help=f"{verb.capitalize()} certificate signing requests.",
        run=lambda session, line: _approve_or_deny(session, line, verb, condition),
        flags=(*PRINT, *FILES, Flag("force", f"Do it again, even if a request is {condition.lower()}.", default=False)),
    )


def _approve_or_deny(session: Session, line: Line, verb: str, condition: str) -> None:
    if not line.words and not line.flags.filename:
        raise CommandError("one or more CSRs must be specified as <name> or -f <filename>")
    show = result_printer(session, condition.lower())
    errors: list[Exception] = []
    for place in _find_requests(session, line):
        with collect_errors(errors):
            found = session.get(place.path())
            _add_condition(session, place, verb, condition)
            show(found)
    raise_all(errors)


def _find_requests(session: Session, line: Line) -> Iterator[Place]:
    for item in read_manifests(session, line.flags):
        if item.place.served.resource.kind != "CertificateSigningRequest":
            found = item.place.served.resource
            wanted = "CertificateSigningRequest.certificates.k8s.io"
            raise CommandError(f"can only handle {wanted} objects, got {found.kind}.{found.group}".rstrip("."))
        yield item.place
    for name in line.words:
        yield Place(session.kind("certificatesigningrequests.certificates.k8s.io"), "", name)


def _add_condition(session: Session, place: Place, verb: str, condition: str) -> None:
    """Add the condition to the signing request. If the condition exists, the update is sent only with --force."""
    for attempt in range(_ATTEMPTS + 1):
        request = session.get(place.path())
        status = request.setdefault("status", {})
        conditions: list[Object] = status.get("conditions") or []
        if any(each["type"] == _OPPOSITE[condition] for each in conditions):
            raise CommandError(f'certificate signing request "{place.name}" is already {_OPPOSITE[condition]}')
        if any(each["type"] == condition for each in conditions):
            if not session.flags.force:
                return
        else:
            new = {
                "type": condition,
                "status": "True",
                "reason": f"Kubectl{verb.capitalize()}",
                "message": f"This CSR was {condition.lower()} by kubectl certificate {verb}.",
                "lastUpdateTime": format_time(datetime.now(UTC)),
            }
            status["conditions"] = [*conditions, new]
        try:
            session.ask("PUT", place.path("approval"), body=request)
            return
        except Conflict:
            if attempt == _ATTEMPTS:
                raise
