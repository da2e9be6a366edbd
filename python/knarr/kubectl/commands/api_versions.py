"""kubectl api-versions"""

from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Session


def _list_api_versions(session: Session, line: Line) -> None:
    if line.words:
        raise line.usage_error(f"unexpected arguments: [{' '.join(line.words)}]")
    session.say("\n".join(sorted({each.resource.api_version for each in session.served})))


COMMAND = Command(usage="", help="List the API versions that the server has.", run=_list_api_versions)
