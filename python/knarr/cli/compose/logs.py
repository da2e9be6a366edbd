"""knarr compose logs: a search of the stored logs for each service."""

import sys
from typing import Any
lazy import asyncio

import click

from knarr.cli.compose.shared import SERVICES, always, deployed_project, warn
from knarr.cli.global_flags import open_session
from knarr.cluster.refusal import Refusal
lazy from knarr.client.http import HttpClient
lazy from knarr.client.log_search import LogLine, LogNotice, PartialResult, search, to_unix_nanoseconds
lazy from knarr.compose.reader import Selection
lazy from knarr.kits.objects import name_of
lazy from knarr.kubectl.log_search import for_terminal
lazy from knarr.kubectl.remote.streams import write_unbuffered
lazy from knarr.logs.query import LogQuery


def _parse_tail(_context: click.Context, _option: click.Parameter, text: str) -> int | None:
    if text != "all" and not (text.isascii() and text.isdecimal()):
        raise click.BadParameter("expected a number, or `all`. Put -n NAMESPACE before `logs`")
    return None if text == "all" else int(text)


@click.command()
@SERVICES
@click.option("-f", "--follow", is_flag=True, help="Go on with what is printed from now on.")
@click.option("-n", "--tail", default="all", metavar="N", callback=_parse_tail, help="The last lines of each service.")
@click.option("--since", metavar="TIME", help="Such as 5m or 10:00.  [default: when the service was created]")
@click.option("--until", metavar="TIME", help="Only lines before this time.")
@click.option("-t", "--timestamps", is_flag=True, help="Begin each line with its time.")
@click.option("--no-log-prefix", is_flag=True, help="Leave out the service's name.")
@always("--no-color")
@click.pass_obj
def logs(given: tuple[Selection, str], /, services: tuple[str, ...], **flags: Any) -> None:
    """Print the output of services, also of containers that were replaced or stopped."""
    with deployed_project(given) as deployed:
        workloads = deployed.select(services, may_be_absent=True)
        width = max((len(deployed.title(name_of(each))) for each in workloads), default=0)
        searches = []
        for each in workloads:
            default_start = None if flags["until"] else each["metadata"]["creationTimestamp"]
            query = LogQuery(
                namespace=deployed.stored.namespace,
                workload=f"{each['kind']}/{name_of(each)}",
                since=to_unix_nanoseconds("--since", flags["since"] or default_start),
                until=to_unix_nanoseconds("--until", flags["until"]),
                tail=flags["tail"],
                follow=flags["follow"],
            )
            prefix = "" if flags["no_log_prefix"] else f"{deployed.title(name_of(each)).ljust(width)}  | "
            searches.append((query, prefix))
        try:
            asyncio.run(_print_all(searches, has_timestamps=flags["timestamps"]))
        except KeyboardInterrupt:
            raise click.exceptions.Exit(130) from None


async def _print_all(searches: list[tuple[LogQuery, str]], *, has_timestamps: bool) -> None:
    """Print the logs one service after another, unless they are followed.

    Raises Refusal if some lines could not be read.
    """
    async with open_session().client() as http:
        if any(query.follow for query, _ in searches):
            gaps = await asyncio.gather(*(_print(http, *each, has_timestamps) for each in searches))
        else:
            gaps = [await _print(http, *each, has_timestamps) for each in searches]
    if gap := next(filter(None, gaps), ""):
        raise Refusal(gap)


async def _print(http: HttpClient, query: LogQuery, prefix: str, has_timestamps: bool) -> str:
    """Print one service's log. Returns a message about what could not be read, or ""."""

    def text_of(line: LogLine) -> bytes:
        head = f"{prefix}{line.timestamp} " if has_timestamps else prefix
        return head.encode() + (for_terminal(line.data) if sys.stdout.isatty() else line.data) + b"\n"

    try:
        async for item in search(http, query):
            if isinstance(item, LogNotice):
                warn(str(item))
                continue
            lines = list(map(LogLine.decode, item))
            write_unbuffered(b"".join(map(text_of, lines)))
            for line in (each for each in lines if each.truncated):
                warn(f"the line of {line.pod} at {line.timestamp} was too long and is cut")
    except PartialResult as partial:
        return str(partial)
    return ""
