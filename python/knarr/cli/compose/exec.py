"""knarr compose exec"""

from typing import Any

import click

from knarr.cli.compose.shared import (
    COMMAND_FOLLOWS,
    deployed_project,
    parse_variables,
    rejected_flag,
    stream_flags,
    wants_terminal,
)
from knarr.cli.global_flags import open_session
from knarr.cluster.refusal import Refusal
lazy from knarr.client.containers.remote import STDOUT, CommandFailed
lazy from knarr.client.wire import finish, iterate_blocking
lazy from knarr.compose.deployed import is_running
lazy from knarr.compose.reader import Selection
lazy from knarr.kits.objects import is_terminating, name_of
lazy from knarr.kubectl.remote.streams import connect_to_container, relay
lazy from knarr.kubectl.session import Place, Session


@click.command("exec", context_settings=COMMAND_FOLLOWS)
@click.argument("service")
@click.argument("words", metavar="COMMAND...", nargs=-1, required=True)
@stream_flags
@click.option("--index", type=click.IntRange(1), default=1, metavar="N", help="Which container; 1 is the oldest.")
@rejected_flag("-u", "--user", way="a command runs as its container's user. `knarr compose run` takes this flag")
@rejected_flag("-d", "--detach", way="use `knarr compose run -d`", is_flag=True)
@click.pass_obj
def exec_(given: tuple[Selection, str], /, service: str, words: tuple[str, ...], index: int, **flags: Any) -> None:
    """Run a command in a service's container. Its exit code becomes that of this command.

    -e needs the program `env` in the image, and -w needs `sh`."""
    command = list(words[1:] if words[0] == "--" and words[1:] else words)
    if variables := parse_variables(flags["variables"]):
        command = ["env", *(f"{name}={value}" for name, value in variables.items()), *command]
    if flags["workdir"]:
        command = ["sh", "-c", 'cd -- "$0" && exec "$@"', flags["workdir"], *command]
    with deployed_project(given, must_exist=True) as deployed:
        name = name_of(deployed.select([service])[0])
        pods = [each for each in deployed.pods([name]) if is_running(each) and not is_terminating(each)]
        if len(pods) < index:
            problem = f"{service} has no running container number {index}" if pods else f"{service} is not running"
            raise Refusal(problem, "`knarr compose ps -a` shows its state")
        session = open_session()
        place = Place(session.kind("pods"), deployed.stored.namespace, name_of(pods[index - 1]))
        tty = wants_terminal(flags)
        if not tty:
            command = [*_output_holding_shell(session, place, name), *command]
        code = relay(connect_to_container(session, place, name, command, stdin=True, tty=tty), tty=tty)
    raise click.exceptions.Exit(code)


def _output_holding_shell(session: Session, place: Place, container: str) -> list[str]:
    """A command prefix for a shell that keeps stdout and stderr open. Empty if the image has no shell.

    containerd silently cuts off stdin when a command closes stdout or stderr, as `sh -c 'cat >file'` does.
    bash is preferred, because dash drops variables with names such as `discovery.type`."""
    probe = connect_to_container(session, place, container, ["/bin/sh", "-c", "command -v bash || :"], stdin=False)
    try:
        channels = {channel for channel, _ in iterate_blocking(aiter(probe))}
    except CommandFailed:
        return []
    finally:
        finish(probe.close())
    if probe.exit_code:  # This is how Docker reports a missing program.
        return []
    return ["bash" if STDOUT in channels else "/bin/sh", "-c", '(exec "$@"); exit $?', "sh"]
