"""knarr volume: lists, backs up, restores and moves local volumes."""

import os
import re
import sys
from collections.abc import Awaitable, Callable
lazy import asyncio

import click

from knarr.cli import options
from knarr.cli.confirmation import confirm_on_terminal
from knarr.cli.global_flags import connection_flags, given_flags, open_session
from knarr.cluster.refusal import Refusal
from knarr.kits.system.bounded_read import read_stdin
from knarr.kits.system.terminal import is_interactive
from knarr.kits.text.printing import echo, print_data
lazy from knarr.client.errors import ApiError, ConnectionFailed, Forbidden
lazy from knarr.client.http import HttpClient
lazy from knarr.client.kubeconfig import ConfigError, Connection
lazy from knarr.client.protocol import Client
lazy from knarr.cluster.api.admin_client import admin_connection, require_master
lazy from knarr.cluster.config import load
lazy from knarr.cluster.settings.volume_backup_settings import parse_password
lazy from knarr.kits.restic import ResticError
lazy from knarr.kubectl.errors import CommandError
lazy from knarr.volumes.commands import actions, listing, password_command
lazy from knarr.volumes.master.documents import BackupRow, Options
lazy from knarr.volumes.master.tasks import Request

_LABEL = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_CLAIM = re.compile(rf"{_LABEL}/[a-z0-9]([-a-z0-9.]{{0,251}}[a-z0-9])?")
_KIND_PREFIX = re.compile(r"^(pvc|persistentvolumeclaims?)/")
NAMESPACE = click.option("-n", "--namespace", metavar="NAME", default="", help="The claim's namespace.")
ACCEPT_LOSS = click.option(
    "--accept-loss",
    "accepted",
    metavar="ID,...",
    default="",
    help="Delete this data for good if the disk needs its space. A refusal lists it.",
)


@click.group()
@connection_flags
def command() -> None:
    """List, back up, restore and move local volumes.

    CLAIM is NAME or NAMESPACE/NAME. These commands need an administrator's rights. They use the cluster of --data-dir
    if that is given, and otherwise the one that `knarr get` uses, also with flags such as --context. The work is done
    by the cluster, and goes on after Ctrl-C.
    """


class _Cluster:
    """The cluster that a command talks to."""

    def __init__(self, data_dir: str | None, namespace: str = "") -> None:
        self._connection, default = _connect(data_dir)
        self._given, self._namespace = namespace, namespace or default
        if namespace and not re.fullmatch(_LABEL, namespace):
            raise click.UsageError(f"{namespace!r} is not the name of a namespace")

    def claim(self, text: str, namespace: str = "") -> str:
        """Expand a claim on the command line to NAMESPACE/NAME. As in kubectl, `pvc/` is the kind, not a namespace."""
        name = _KIND_PREFIX.sub("", text)
        claim = name if "/" in name else f"{namespace or self._namespace}/{name}"
        if not _CLAIM.fullmatch(claim):
            raise click.UsageError(f"{text!r} is not the name of a claim")
        if self._given and not namespace and not claim.startswith(f"{self._given}/"):
            raise click.UsageError(f"{text} is not in the namespace {self._given}")
        return claim

    def run(self, work: Callable[[Client], Awaitable[None]]) -> None:
        async def connected() -> None:
            async with HttpClient(self._connection, user_agent="knarr-volume") as client:
                await work(client)

        try:
            asyncio.run(connected())
        except Forbidden as error:
            raise Refusal(error.message, "`knarr volume` needs an administrator's rights") from None
        except ConnectionFailed as error:
            raise Refusal(f"the API does not respond: {error.message}", "see `knarr status` on a master") from None
        except ApiError as error:
            raise Refusal(error.message, "see `knarr status`") from None


def _connect(data_dir: str | None) -> tuple[Connection, str]:
    """The connection, and the default namespace."""
    if data_dir is not None:
        if given_flags():
            raise click.UsageError(f"--data-dir and {given_flags()[0].partition('=')[0]} each select a cluster")
        require_master(config := load(data_dir))
        return admin_connection(config), "default"
    try:
        session = open_session()
        return session.http.connection, session.namespace
    except (CommandError, ConfigError) as error:
        raise Refusal(str(error).removeprefix("error: "), "run it on a master, or set KUBECONFIG") from None


def _split(names: str) -> list[str]:
    return [name for name in names.split(",") if name]


def _user_agrees(question: str) -> bool:
    return is_interactive() and click.confirm(question, err=True)


@command.command("list")
@click.argument("claim", required=False)
@click.option("-n", "--namespace", metavar="NAME", default="", help="Only this namespace.  [default: all]")
@click.option("-A", "--all-namespaces", is_flag=True, hidden=True, expose_value=False)
@click.option("--backups", is_flag=True, help="List the backups instead, also those of claims that are gone.")
@options.json_output
@options.data_dir
def list_(claim: str | None, namespace: str, backups: bool, output: str | None, data_dir: str | None) -> None:
    """List the volumes with their sizes and newest backups, the bin, and the directories that no claim has."""
    cluster = _Cluster(data_dir, namespace)
    chosen = cluster.claim(claim) if claim else ""

    def show_backups(found: list[BackupRow]) -> None:
        if output:
            options.print_json(found)
        else:
            echo(listing.format_backups(found))

    async def show_volumes(client: Client) -> None:
        document = await actions.list_volumes(client, chosen, namespace)
        if output:
            options.print_json(document)
            return
        echo(listing.format_volumes(document, chosen or (namespace and f"the namespace {namespace}")))
        for node, why in document["unreachable"].items():
            options.warn(f"warning: the sizes and the bin of node {node} are unknown, because {why}")

    cluster.run(
        (lambda client: actions.list_backups(client, chosen, namespace, show_backups)) if backups else show_volumes
    )


@command.command()
@click.argument("claims", metavar="[CLAIM]...", nargs=-1)
@NAMESPACE
@options.data_dir
def backup(claims: tuple[str, ...], namespace: str, data_dir: str | None) -> None:
    """Back up claims now, while their pods run. Without CLAIM, back up all that are not excluded."""
    cluster = _Cluster(data_dir, namespace)
    chosen = [cluster.claim(each) for each in claims]
    cluster.run(lambda client: actions.back_up(client, chosen, namespace))


@command.command()
@click.option("--saved", is_flag=True, help="Enter your copy of it, at a prompt or on standard input.")
@options.data_dir
def password(saved: bool, data_dir: str | None) -> None:
    """Print the password of the backups, on the master that makes them. Save it away from the cluster.

    Then enter your copy with --saved. Until you have, a bucket gets no backups, and a directory has the password
    beside them. --saved also gives the password to a new cluster.
    """
    if given_flags():
        raise click.UsageError(f"{given_flags()[0].partition('=')[0]} does not apply: run this command on a master")
    require_master(config := load(data_dir))
    if not saved:
        print_data(password_command.show(config))
        return
    text = click.prompt("Your copy of the password", hide_input=True, err=True).encode() if sys.stdin.isatty() else None
    try:
        echo(password_command.confirm(config, parse_password(text or read_stdin(), "the input")))
    except ResticError as error:
        raise Refusal(str(error), error.hint) from None


@command.command()
@click.argument("claim")
@NAMESPACE
@click.option(
    "--from",
    "source",
    metavar="ID",
    help="A backup, an entry of the bin or a directory from `list`; or `bin` or `backup`.  [default: the newest data]",
)
@click.option("--as", "new_name", metavar="CLAIM", help="Create this claim, and leave the original as it is.")
@click.option("--node", metavar="NAME", help="The node that gets the volume.  [default: the one that had it]")
@click.option("--stop-pods", is_flag=True, help="Delete the pods that use the claim, so that they start again.")
@click.option("--only", is_flag=True, help="Leave the claims that were backed up together with it as they are.")
@click.option("--again", is_flag=True, help="Repeat a restore that has succeeded, without asking.")
@ACCEPT_LOSS
@options.data_dir
def restore(
    claim: str,
    namespace: str,
    source: str | None,
    new_name: str | None,
    node: str | None,
    stop_pods: bool,
    only: bool,
    again: bool,
    accepted: str,
    data_dir: str | None,
) -> None:
    """Bring a claim back from the bin or a backup, with those of the same moment. What they have goes into the bin."""
    if "" in (source, new_name, node):  # An empty value usually comes from an unset shell variable.
        raise click.UsageError("--from, --as and --node cannot be empty")
    cluster = _Cluster(data_dir, namespace)
    original = cluster.claim(claim)
    restored = cluster.claim(new_name, original.partition("/")[0]) if new_name else original
    if new_name and restored == original:
        raise click.UsageError("--as needs another name than the claim's own")
    chosen: Options = {"of": original, "from": source or "", "node": node or "", "stop_pods": stop_pods}
    chosen |= {"only": only, "again": again, "accept": _split(accepted)}
    cluster.run(lambda client: actions.run(client, Request("restore", [restored], chosen), _user_agrees))


@command.command()
@click.argument("claims", metavar="CLAIM...", nargs=-1, required=True)
@NAMESPACE
@click.option("--to", "node", metavar="NODE", required=True, help="The node that gets the volumes.")
@ACCEPT_LOSS
@options.data_dir
def move(claims: tuple[str, ...], namespace: str, node: str, accepted: str, data_dir: str | None) -> None:
    """Move volumes to another node. Their pods stop only while the last changes are copied."""
    if not node:
        raise click.UsageError("--to needs the name of a node")
    cluster = _Cluster(data_dir, namespace)
    chosen = [cluster.claim(each) for each in claims]
    cluster.run(lambda client: actions.move(client, chosen, node, _split(accepted), _user_agrees))


@command.command()
@click.argument("names", metavar="[ID|NAMESPACE/CLAIM]...", nargs=-1)
@click.option("--all", "everything", is_flag=True, help="Empty the bins of all nodes.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@options.data_dir
def purge(names: tuple[str, ...], everything: bool, yes: bool, data_dir: str | None) -> None:
    """Delete entries of the bin for good. On a terminal, it asks for confirmation."""
    if bool(names) == everything or "" in names:
        raise click.UsageError("name entries of the bin, or give --all")
    confirm = (lambda _question: None) if yes else confirm_on_terminal
    _Cluster(data_dir).run(lambda client: actions.purge(client, names, confirm))


@command.command()
@click.argument("directory")
@options.data_dir
def discard(directory: str, data_dir: str | None) -> None:
    """Put a directory that no claim has into the bin."""
    name = os.path.basename(directory.rstrip("/"))
    _Cluster(data_dir).run(lambda client: actions.discard(client, name))


@command.command()
@click.argument("claim")
@NAMESPACE
@options.data_dir
def cancel(claim: str, namespace: str, data_dir: str | None) -> None:
    """End the backup, restore or move of a claim, and leave the claim as it was.

    A restore that has failed is then no longer reported."""
    cluster = _Cluster(data_dir, namespace)
    chosen = cluster.claim(claim)
    cluster.run(lambda client: actions.cancel(client, chosen))
