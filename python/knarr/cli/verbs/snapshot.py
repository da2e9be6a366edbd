"""knarr snapshot: saves the whole cluster to a file, and restores it."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from knarr.cli import options
from knarr.cluster import lifecycle
from knarr.cluster.backup import backup_locations, backups, saved_directories, snapshots
from knarr.cluster.backup.snapshot_file import read_identities
from knarr.cluster.config import is_given, load, saved_settings
from knarr.cluster.hosts.restore import restore_snapshot
from knarr.cluster.paths import Paths
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.backup_s3_settings import is_url
from knarr.kits.system.presence import exists
from knarr.kits.system.terminal import is_interactive
from knarr.kits.text.printing import echo
from knarr.kits.text.timestamps import format_time

FILE = click.Path(path_type=Path, dir_okay=False)
FILE_OR_URL = click.Path(dir_okay=False)  # Yields a str, because a Path would drop one slash of s3://.
identity_option = click.option(
    "--identity", type=FILE, metavar="FILE", help="The private key of an encrypted snapshot."
)


def host_settings(data_dir: str | None, given: Mapping[str, Any]) -> dict[str, Any]:
    """Merge flags, configuration file and saved settings, in that order of priority. No cluster is needed."""
    request = options.merge_settings(data_dir, given)
    return {**saved_settings(request.data_dir), **request.values, "data_dir": request.data_dir}


def s3_settings(location: str, data_dir: str | None, given: Mapping[str, Any]) -> dict[str, Any]:
    """The settings for an s3:// URL. For a local file none are loaded, so broken settings cannot block reading it."""
    return host_settings(data_dir, given) if is_url(location) else {}


@click.group()
def command() -> None:
    """Save the cluster with its private keys to a file, or restore it from one.

    Each snapshot's FILE may also be s3://BUCKET/KEY.
    """


@command.command()
@options.data_dir
@click.argument("file", type=FILE_OR_URL, required=False)
@options.s3_settings
def save(data_dir: str | None, file: str | None, **given: Any) -> None:
    """Save everything acknowledged so far, and verify it. Without FILE, make the next backup in --snapshot-dir now.

    The file gives full access to the cluster, so its mode is 0600. It is encrypted if the cluster has
    --snapshot-recipients.
    """
    config = load(data_dir)
    if file is None:
        if any(map(is_given, given.values())):
            raise Refusal("a backup uses the settings of this master", "name an s3:// URL, or leave out the flags")
        made = backups.create_backup(config)
        what = f"{made.path}: {made.size} bytes"
    else:
        about = backup_locations.save(config, file, s3_settings(file, data_dir, given))
        what = f"{file}: {about['bytes']} bytes of data"
        if about.get("noLeader"):
            lifecycle.say_on_stderr("warning: this master has no leader, so the snapshot may lack recent writes")
    for each in saved_directories.collect(config):
        for warning in saved_directories.describe_omitted(each, str(config.paths.data_dir / each.path)):
            lifecycle.say_on_stderr(warning)
    echo(f"{what}, with the cluster's private keys{', encrypted' if config.snapshot_recipients else ''}")


@command.command()
@options.data_dir
@click.argument("file", type=FILE_OR_URL)
@identity_option
@click.option("--replace-cluster", is_flag=True, help="Restore even if this host is a master of another cluster.")
@click.option("--as-copy", is_flag=True, help="Make a separate copy, to try the backup.")
@click.option("--take-over", is_flag=True, help="On a new host: replace the saved cluster's masters, which are lost.")
@options.host_settings
def restore(
    data_dir: str | None,
    file: str,
    identity: Path | None,
    replace_cluster: bool,
    as_copy: bool,
    take_over: bool,
    **given: Any,
) -> None:
    """Make this host the first master of the saved cluster. Start it with `knarr up`, then join other hosts.

    On a host outside the cluster, give --as-copy or --take-over. Without them, the command asks on a terminal. A
    script goes on only if this host has the name and the address of the master that saved the snapshot.
    """
    if as_copy and take_over:
        raise click.UsageError("give either --as-copy or --take-over")
    request = options.merge_settings(data_dir, given)
    identities = read_identities(identity)
    s3 = {**saved_settings(request.data_dir), **request.values}
    with request.locating_errors(), backup_locations.local_file(file, s3) as local:
        restore_snapshot(
            request.data_dir,
            local,
            request.values,
            lifecycle.say_on_stderr,
            identities,
            replace_cluster=replace_cluster,
            as_copy=as_copy,
            take_over=take_over,
            wants_copy=_wants_copy if is_interactive() else None,
        )


def _wants_copy() -> bool:
    question = (
        "This host is not a master of the saved cluster, and that cluster does not respond.\n"
        "  copy       try the backup, and leave the cluster alone\n"
        "  take-over  its masters are lost. This host gets its nodes, addresses and backups, and old masters stop\n"
        "Which is meant?"
    )
    return bool(click.prompt(question, type=click.Choice(["copy", "take-over"]), err=True) == "copy")


@command.command()
@options.data_dir
@click.argument("file", type=FILE_OR_URL)
@identity_option
@options.s3_settings
def status(data_dir: str | None, file: str, identity: Path | None, **given: Any) -> None:
    """Show what a file contains."""
    with backup_locations.local_file(file, s3_settings(file, data_dir, given)) as local:
        options.print_json(snapshots.status(local, read_identities(identity)))


@command.command()
@options.data_dir
@click.argument("file", type=FILE_OR_URL)
@identity_option
@options.s3_settings
def verify(data_dir: str | None, file: str, identity: Path | None, **given: Any) -> None:
    """Check that a file can be restored. Its data is loaded in a temporary directory."""
    with backup_locations.local_file(file, s3_settings(file, data_dir, given)) as local:
        about = snapshots.verify(local, read_identities(identity))
    echo(f"{file} is good: saved by {about['by']} of cluster {about['clusterId']} at {about['taken']}")


@command.command("list")
@options.data_dir
@click.argument("location", required=False)
@options.s3_settings
def list_backups(data_dir: str | None, location: str | None, **given: Any) -> None:
    """List the files in a directory or in s3://BUCKET/PREFIX, oldest first. The default is --snapshot-dir."""
    values = host_settings(data_dir, given) if not location or is_url(location) else {}
    place = location or values.get("snapshot_dir") or str(Paths(Path(values["data_dir"])).backups)
    # The default directory does not exist until the first backup, so its absence is not an error.
    is_unused = location is None and not is_url(place) and not exists(Path(place))
    found = [] if is_unused else backup_locations.list_backups(place, values)
    if not found:
        lifecycle.say_on_stderr(f"no backups in {place}")
    for each in found:
        echo(f"{format_time(each.taken)} {each.size:>12} {each.path}")
    if len(ids := {backups.cluster_id_in_name(each.path) for each in found} - {""}) > 1:
        note = f"these are backups of {len(ids)} clusters; `knarr status` shows the id that is in the names of its own"
        lifecycle.say_on_stderr(f"warning: {note}")


@command.command()
@click.argument("file", type=FILE)
def keygen(file: Path) -> None:
    """Write a new private key to FILE, and print its public key for --snapshot-recipients. Keep FILE safe."""
    echo(snapshots.create_key(file))
