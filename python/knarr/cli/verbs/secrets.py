"""knarr secrets: the encryption of Secrets at rest."""

import json

import click

from knarr.cli import options
from knarr.cluster import encryption, lifecycle
from knarr.cluster.config import load
from knarr.kits.text.printing import echo, print_data
lazy from knarr.cluster.documents import EncryptionStatus


@click.group()
def command() -> None:
    """Show or enable the encryption of Secrets at rest, or rotate its key."""


@command.command()
@options.data_dir
@options.json_output
def status(data_dir: str | None, output: str | None) -> None:
    """Show the key, the Secrets that use it, and how far each master is. The exit code is 1 if a master holds up a
    change, or has a problem with its key file."""
    config = load(data_dir)
    found = encryption.status(config)
    print_data(json.dumps(found, indent=1) if output == "json" else format_status(found))
    if (obstacle := encryption.blocking_problem(config, found)) is not None:
        raise obstacle


@command.command()
@options.data_dir
def enable(data_dir: str | None) -> None:
    """Encrypt all Secrets of a cluster from an earlier release, and remove their plain values from the masters' stores.
    It is safe to repeat."""
    echo(format_status(encryption.enable(load(data_dir), lifecycle.say_on_stderr)))


@command.command()
@options.data_dir
def rotate(data_dir: str | None) -> None:
    """Encrypt all Secrets with a new key. If an earlier change is not finished, wait for that one instead."""
    echo(format_status(encryption.rotate(load(data_dir), lifecycle.say_on_stderr)))


def format_status(found: EncryptionStatus) -> str:
    counts = found["secrets"]
    if not found["enabled"]:
        return f"encryption  off; run `knarr secrets enable`\nsecrets     {counts['plain']} plain"
    lines = [
        f"encryption  {'on' if found['finished'] else 'on, changing the key'}",
        f"key         {found['key']} (AES-256-GCM) in {found['keyFile']}",
        "secrets     {currentKey} with this key, {olderKeys} with older ones, {plain} plain".format_map(counts),
    ]
    for each in found["masters"]:
        state = "is down" if each["down"] else each["problem"] or each["pending"] or "up to date"
        lines.append(f"master      {each['name']}: {state}")
        lines += [f"warning     {path} is older and may hold plain Secrets: delete it" for path in each["plainCopies"]]
    return "\n".join(lines)
