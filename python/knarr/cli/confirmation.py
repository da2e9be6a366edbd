"""The question that `leave` and `down` ask before they delete data, or stop the API."""

import click

from knarr.kits.system.terminal import is_interactive


def confirm_on_terminal(question: str) -> None:
    """Ask for confirmation on a terminal; scripts continue without it. Raises click.Abort."""
    if is_interactive():
        click.confirm(question, abort=True, err=True)
