"""knarr image: builds, loads, lists and removes images on the cluster's nodes, without a registry."""

import click

from knarr.cli import options
from knarr.cluster.config import load as load_config
from knarr.cluster.lifecycle import say_on_stderr
from knarr.kits.text.printing import echo
lazy from knarr.images import builder_copies, builders, loading


@click.group()
def command() -> None:
    """Build images, and load them onto the nodes without a registry."""


NODES = click.option(
    "--node", "nodes", metavar="NAME", multiple=True, help="Load onto this node only; may be repeated."
)


@command.command()
@click.argument("archive", metavar="FILE|-", required=False)
@click.option("--from-docker", "name", metavar="NAME", help="Take this image from the Docker of this machine.")
@NODES
@options.data_dir
def load(archive: str | None, name: str | None, nodes: tuple[str, ...], data_dir: str | None) -> None:
    """Load an archive from `docker save`, or a tar of an OCI layout, onto all nodes, also those that join later."""
    if (archive is None) == (name is None):
        raise click.UsageError("name either an archive or --from-docker NAME")
    if name is not None:
        builders.load_from_docker(load_config(data_dir), name, nodes, say_on_stderr)
    elif archive is not None:
        loading.load(load_config(data_dir), archive, nodes, say_on_stderr)


@command.command()
@click.argument("folder", metavar="DIR")
@click.option("-t", "--tag", "name", metavar="NAME", required=True, help="The image's name, such as web:1.")
@click.option("-f", "--file", metavar="FILE", default="", help="The Dockerfile.  [default: that in DIR]")
@click.option(
    "--build-arg", "arguments", metavar="NAME[=VALUE]", multiple=True, help="The value of an ARG; may be repeated."
)
@click.option("--target", metavar="STAGE", default="", help="The stage to build.  [default: the last one]")
@NODES
@options.data_dir
def build(
    folder: str,
    name: str,
    file: str,
    arguments: tuple[str, ...],
    target: str,
    nodes: tuple[str, ...],
    data_dir: str | None,
) -> None:
    """Build the Dockerfile of a folder with this machine's Docker or buildah, and load the image onto all nodes."""
    recipe = builders.Recipe(folder, file, arguments, target)
    builders.build(load_config(data_dir), recipe, name, nodes, say_on_stderr)


@command.command("list")
@options.data_dir
def list_(data_dir: str | None) -> None:
    """List the loaded images."""
    rows = [("IMAGE", "DIGEST", "SIZE", "NODES")]
    for entry, loaded_nodes, wanted in loading.list_images(load_config(data_dir)):
        digest = entry.digest.removeprefix("sha256:")[:12]
        rows.append((entry.name, digest, f"{entry.size / 1e6:.1f} MB", f"{loaded_nodes}/{wanted}"))
    width = [max(len(row[i]) for row in rows) for i in range(4)]
    for row in rows:
        echo("  ".join(text.ljust(width[i]) for i, text in enumerate(row)).rstrip())


@command.command()
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@options.data_dir
def remove(names: tuple[str, ...], data_dir: str | None) -> None:
    """Remove loaded images from all nodes."""
    config = load_config(data_dir)
    loading.remove(config, names, say_on_stderr)
    builder_copies.remove_old(config, say_on_stderr)


@command.command()
@click.option("--dry-run", is_flag=True, help="Only list the images that would be removed.")
@options.data_dir
def prune(dry_run: bool, data_dir: str | None) -> None:
    """Remove the loaded images that no pod, workload or kept revision names, from all nodes."""
    config = load_config(data_dir)
    unused = loading.prune(config, dry_run)
    for entry in unused:
        echo(f"{entry.name} {'would be removed' if dry_run else 'removed'}")
    if not unused:
        say_on_stderr("no loaded image is unused")
    if not dry_run:
        builder_copies.remove_old(config, say_on_stderr)
