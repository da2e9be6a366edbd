"""knarr compose up"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import click

from knarr.cli.compose.shared import TIMEOUT, always, project_in_cluster, rejected_flag, say, show, warn
from knarr.cli.global_flags import open_session
from knarr.cluster.refusal import Refusal
from knarr.kits.text.printing import echo
from knarr.planning.harm_types import check_acceptable
lazy from knarr.compose.addresses import Addresses
lazy from knarr.compose.preparation import prepare
lazy from knarr.compose.reader import Selection, read_project
lazy from knarr.compose.request import Output, Request
lazy from knarr.compose.target import data_directory
lazy from knarr.compose.up import release_project
lazy from knarr.releasing.change import Options, Rollback
lazy from knarr.releasing.errors import CANNOT_TELL_CODE, ReleaseFailed
lazy from knarr.releasing.problems import Clock
lazy from knarr.values import duration_seconds

#: The default of --watch. It repeats `releasing.change.WATCH_SECONDS`, because that import would slow down `--help`.
_WATCH: Final = "10s"


class _Result(NamedTuple):
    """The result of `up`. addresses: each service's addresses, keyed by the service's title."""

    project: str
    namespace: str
    addresses: dict[str, list[str]]
    has_published_ports: bool
    exit_code: int


def _parse_watch(context: click.Context, option: click.Parameter, text: str) -> float:
    """A plain number means seconds, as for --timeout."""
    with suppress(ValueError):
        if (seconds := int(text) if text.isdecimal() else duration_seconds(text)) >= 0:
            return seconds
    raise click.BadParameter(f"{text!r} is no duration, such as 30s or 2m")


def _split_accepted(context: click.Context, option: click.Parameter, values: tuple[str, ...]) -> list[str]:
    names = [name for each in values for name in each.split(",")]
    try:
        check_acceptable(names)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    return names


@click.command()
@click.argument("services", metavar="[SERVICE]...", nargs=-1)
@click.option("--no-deps", is_flag=True, help="Only the named services, without those that they depend on.")
@click.option("--pull", type=click.Choice(["always", "missing", "never"]), help="Instead of each pull_policy.")
@click.option(
    "--watch",
    default=_WATCH,
    callback=_parse_watch,
    metavar="DURATION",
    show_default=True,
    help="How long the new version must keep working.",
)
@click.option(
    "--rollback",
    type=click.Choice(["safe", "always", "never"]),
    default="safe",
    show_default=True,
    help="When a failed release is taken back. safe: unless it may have changed data.",
)
@click.option("--accept", metavar="HARMS", multiple=True, callback=_split_accepted, help="Go on despite these.")
@click.option("--remove-orphans", is_flag=True, help="Remove services even if a file of the last `up` is left out.")
@TIMEOUT
@always("-d", "--detach", "--build", "--wait")
@rejected_flag("--force-recreate", way="`knarr compose restart` gives new containers", is_flag=True)
@rejected_flag("--scale", way="set `scale` in the file")
@click.pass_obj
def up(given: tuple[Selection, str], /, services: tuple[str, ...], **flags: Any) -> None:
    """Build, start or update the project, and check that it works. If not, take the release back.

    It changes only what differs, and removes the services that have left the file. Volumes always stay.
    With SERVICE, it leaves the other services alone."""
    if flags["no_deps"] and not services:
        raise click.UsageError("--no-deps needs a service")
    result = bring_up(*given, services, **flags)
    subject = f"{', '.join(services)} of {result.project}" if services else result.project
    verb = "are" if len(services) > 1 else "is"
    if not result.exit_code:
        echo(f"{subject} {verb} up, in the namespace {result.namespace}")
    width = max(map(len, result.addresses))
    for title, own in result.addresses.items():
        for address in own:
            echo(f"{title.ljust(width)}  {address}")
    if result.has_published_ports:
        say("Use these addresses on this machine too: published ports are not on localhost.")
    if result.exit_code:
        raise SystemExit(result.exit_code)


def bring_up(
    selection: Selection,
    namespace: str,
    services: Sequence[str],
    timeout: int,
    *,
    no_deps: bool = False,
    pull: str | None = None,
    watch: float = 0,
    rollback: Rollback = "safe",
    accept: Collection[str] = (),
    remove_orphans: bool = False,
) -> _Result:
    """Bring a project up, and print only to standard error. Raises Refusal."""
    project = read_project(selection, services)
    request = Request(
        project=project,
        services=services,
        with_dependencies=not no_deps,
        directory=selection.naming_directory(),
        pull=pull,
        removes_orphans=remove_orphans,
    )
    width = max(map(len, project.config.get("services") or ()), default=0)
    output = Output(lambda title, state: show(title.ljust(width), state), warn, say)
    options = Options(
        timeout_seconds=timeout, watch_seconds=watch, accept=accept, rollback=rollback, say=say, warn=warn
    )
    with project_in_cluster(project.name, namespace) as stored:
        data_dir = data_directory(open_session().kubeconfigs)
        prepare_project = partial(prepare, stored, request, data_dir, output, seconds=timeout)
        try:
            change = release_project(stored, prepare_project, request, output, options)
        except ReleaseFailed as failure:
            for text in failure.details:
                say(f"\n{text}\n")
            raise Refusal(failure.message, failure.hint) from None
        except KeyboardInterrupt:
            raise Refusal("interrupted", "it is safe to run the command again") from None
        if change.earlier_faults:
            outcome = "That was so before, and the rest of the release is in place."
            hint = f"`knarr why -n {stored.namespace}` shows the cause"
            if change.bad_gateways:
                hint += "; if a proxy has kept an earlier container's address, run `knarr compose restart PROXY`"
            raise Refusal("\n".join([*change.earlier_faults, outcome]), hint)
        if change.doubt:
            say(str(change.doubt))
        components = change.differences.components
        addresses = Addresses(stored, warn, Clock())
        return _Result(
            project=project.name,
            namespace=stored.namespace,
            addresses={each.title: addresses.of(each) for each in components},
            has_published_ports=any(
                item["spec"].get("type") == "LoadBalancer" for each in components for item in each.routes
            ),
            exit_code=CANNOT_TELL_CODE if change.doubt else 0,
        )
