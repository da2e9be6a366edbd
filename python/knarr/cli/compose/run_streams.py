"""Starts the container of `compose run`, and connects the user's streams to it. Each function returns an exit code."""

from knarr.cli.compose.shared import WAIT_SECONDS, say, warn
from knarr.cli.global_flags import open_session
from knarr.client.resources import PODS
from knarr.client.wire import finish, iterate_blocking
from knarr.compose.component import Component
from knarr.compose.one_off import CannotStart, OneOff, whole_command
from knarr.compose.stored import Stored
from knarr.conventions.image_reports import ImageConfig
from knarr.kits.deadline import Deadline
from knarr.kits.objects import name_of
from knarr.kits.text.printing import echo
from knarr.kubectl.remote.streams import connect_to_container, relay, write_unbuffered
from knarr.kubectl.session import Place


def run_detached(stored: Stored, component: Component) -> int:
    one_off = OneOff(stored, component, (), stdin=False, tty=False)
    with one_off.existing(stays=True):
        pod = one_off.await_start(Deadline(WAIT_SECONDS), say)
    echo(name_of(pod))
    return 0


def run_attached(stored: Stored, component: Component, image: ImageConfig | None, *, tty: bool) -> int:
    reason = "no node could read the image"
    if command := whole_command(component.container, image):
        try:
            return _attach(stored, component, OneOff(stored, component, command, stdin=True, tty=tty), tty)
        except CannotStart:
            reason = "the image has no /bin/sh"
    warn(f"{reason}, so the output comes from the container's log: it is not exact, and the command gets no input")
    return _follow_log(stored, OneOff(stored, component, (), stdin=False, tty=False))


def _attach(stored: Stored, component: Component, one_off: OneOff, tty: bool) -> int:
    session = open_session()
    with one_off.existing():
        pod = one_off.await_start(Deadline(WAIT_SECONDS), say)
        place = Place(session.kind("pods"), stored.namespace, name_of(pod))
        remote = connect_to_container(session, place, component.name, None, stdin=True, tty=tty)
        finish(remote.write(one_off.release))
        relay(remote, tty=tty)
        return one_off.await_exit_code()


def _follow_log(stored: Stored, one_off: OneOff) -> int:
    with one_off.existing():
        pod = one_off.await_start(Deadline(WAIT_SECONDS), say)
        path = PODS.path(stored.namespace, name_of(pod), "log")
        for chunk in iterate_blocking(stored.client.stream(path, params={"follow": "true"}, accept="*/*")):
            write_unbuffered(chunk)
        return one_off.await_exit_code()
