"""The methods of `Client` that reach into containers."""

import copy
import math
import os
import time
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from functools import partial
from typing import Any, Final, Literal, Unpack, overload

from knarr._arguments import is_text, wrong_shape
from knarr.client import workloads
from knarr.client.containers.log_follower import LogFollower, LogRequest
from knarr.client.containers.remote import Session, open_session, timing_out
from knarr.client.dead_ends import job_failure
from knarr.client.errors import Forbidden
from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.sdk.arguments import SECONDS_AGO, checked, must_be
from knarr.sdk.kinds import Kinds, Target
from knarr.sdk.objects import InputError
from knarr.sdk.signatures import ExecOptions
from knarr.sdk.streams import Command, Logs
from knarr.sdk.wait import JobFailed, WaitTimeout
lazy from knarr.sdk.copy import copy as copy_files
lazy from knarr.sdk.forward import Forward

_POD_SECONDS: Final = 60.0  # the wait for a workload's first pod, if the call has no timeout
_POSITIVE_SECONDS: Final = must_be(
    "a number of seconds above 0, or None",
    lambda value: isinstance(value, int | float) and not isinstance(value, bool) and value > 0,
)


class Containers:
    """Logs, commands, forwarded ports and copies."""

    _http: HttpClient
    _kinds: Kinds

    async def _resolve_pod(
        self,
        target: Any,
        namespace: str | None,
        order: workloads.PodSortKey = workloads.exec_sort_key,
        http: HttpClient | None = None,
        seconds: float = _POD_SECONDS,
    ) -> tuple[Target, Any, Any]:
        """Resolve a target to a pod. For a workload or Service, also returns that object and the chosen Pod object."""
        http = http or self._http
        found = await self._kinds.target(target, "", namespace, "pod")
        if found.resource == PODS:
            return found, None, None
        owner = await http.get(found.resource, found.name, found.namespace)
        try:
            pods = await workloads.pods_of_owner(self._http, found.resource, owner, order, seconds)
        except workloads.NoPod as error:
            kind = JobFailed if job_failure(error.owner) else WaitTimeout
            raise kind(f"{found} {error.why}", error.owner) from None
        if not pods:
            raise WaitTimeout(f"{found}: no pod within {seconds:g} s", owner)
        return Target(PODS, found.namespace, pods[0]["metadata"]["name"]), owner, pods[0]

    @checked(since=SECONDS_AGO)
    def logs(
        self,
        pod: Any,
        container: str = "",
        *,
        namespace: str | None = None,
        follow: bool = False,
        tail: int | None = None,
        since: float | None = None,
        previous: bool = False,
        timestamps: bool = False,
    ) -> Logs:
        """The output of a container: `await` returns the text, `async for` yields lines. `tail` limits it to the last
        lines, and `since` to the last seconds. `previous` reads the log from before the last restart.

        follow: wait until the container has started, and go on until it exits. If the server or the node goes away,
        the log continues without a lost or repeated line. A LogNotice warns if the node no longer serves some lines.
        """

        async def chunks() -> AsyncGenerator[bytes]:
            http = self._http._patient() if follow else self._http
            found, _, chosen = await self._resolve_pod(pod, namespace, workloads.logs_sort_key, http)
            if chosen is None and (follow or not container):
                chosen = await _read_pod(http, found)
            name = _choose_container(container, chosen)
            request = LogRequest(container=name, tail=tail, since=since, previous=previous, timestamps=timestamps)
            if follow and chosen is not None:
                async with aclosing(LogFollower(self._http, chosen, request).chunks()) as followed:
                    async for chunk in followed:
                        yield chunk
                return
            path = PODS.path(found.namespace, found.name, "log")
            async for chunk in self._http.stream(path, params=request.params(follow=follow), accept="*/*"):
                yield chunk

        return Logs(chunks)

    @overload
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | bool | None = None,
        text: Literal[True] = True,
        **options: Unpack[ExecOptions],
    ) -> Command[str]: ...
    @overload
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | bool | None = None,
        text: Literal[False],
        **options: Unpack[ExecOptions],
    ) -> Command[bytes]: ...
    @overload
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        stdin: str | bytes | bool | None = None,
        text: bool,
        **options: Unpack[ExecOptions],
    ) -> Command[Any]: ...
    @checked(timeout=_POSITIVE_SECONDS)
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        namespace: str | None = None,
        stdin: str | bytes | bool | None = None,
        tty: bool = False,
        timeout: float | None = None,
        text: bool = True,
    ) -> Command[Any]:
        """Run a command in a container. `await` returns (exit_code, stdout, stderr); `async with` opens an interactive
        Session. A str runs in `sh -c`. stdin: the input, or True for a Session that writes. text=False returns the
        output as bytes. timeout: raise TimeoutError after this many seconds; the command may still be running."""
        words = ["sh", "-c", command] if isinstance(command, str) else [_word(word) for word in command]
        return self._command(pod, "exec", words, container, namespace, stdin, tty, timeout=timeout, text=text)

    @checked()
    def attach(
        self,
        pod: Any,
        container: str = "",
        *,
        namespace: str | None = None,
        stdin: str | bytes | bool | None = None,
        tty: bool = False,
    ) -> Command:
        """Like `exec`, but connects to the container's running process."""
        return self._command(pod, "attach", [], container, namespace, stdin, tty)

    def _command(
        self,
        pod: Any,
        subresource: str,
        words: Iterable[str],
        container: str,
        namespace: str | None,
        stdin: str | bytes | bool | None,
        tty: bool,
        *,
        timeout: float | None = None,
        text: bool = True,
    ) -> Command[Any]:
        async def start_session() -> Session:
            deadline = time.monotonic() + (timeout or math.inf)
            with timing_out(deadline):
                found, name = await self._pod_and_container(container, namespace, pod, timeout)
            path = found.resource.path(found.namespace, found.name, subresource)
            interactive = stdin not in (None, False)
            return await open_session(self._http, path, name, words, stdin=interactive, tty=tty, deadline=deadline)

        return Command(start_session, stdin if isinstance(stdin, str | bytes) else None, text)

    @checked()
    def port_forward(self, pod: Any, port: int, *, namespace: str | None = None, local_port: int = 0) -> Forward:
        """Forward a local port to a pod: `async with client.port_forward("web-0", 80) as local:` returns the port on
        127.0.0.1."""

        async def resolve() -> Target:
            found, owner, chosen = await self._resolve_pod(pod, namespace)
            if owner is not None and owner.kind == "Service":
                forward.remote_port = workloads.target_port(owner, int(port), chosen)
            return found

        forward = Forward(self._http, resolve, int(port), int(local_port))
        return forward

    @checked()
    async def cp(
        self,
        source: str | os.PathLike[str],
        to: str | os.PathLike[str],
        container: str = "",
        *,
        namespace: str | None = None,
    ) -> None:
        """Copy a file or folder between this machine and a container, which must have tar. One side is `pod:/path`."""
        await copy_files(self._http, partial(self._pod_and_container, container, namespace), source, to)

    async def _pod_and_container(
        self, container: str, namespace: str | None, pod: Any, seconds: float | None = None
    ) -> tuple[Target, str]:
        """Resolve a target to a pod and a container.

        seconds: the limit for each request, and for the wait for a workload's first pod.
        """
        http = copy.copy(self._http)
        http.timeout_seconds = min(http.timeout_seconds, seconds or math.inf)
        found, _, chosen = await self._resolve_pod(pod, namespace, http=http, seconds=seconds or _POD_SECONDS)
        if chosen is None and not container:
            chosen = await _read_pod(http, found)
        return found, _choose_container(container, chosen)


async def _read_pod(http: HttpClient, pod: Target) -> Any:
    """Read a pod, or return None if that is forbidden.

    A role can allow reading a pod's logs or running commands in it, and still forbid reading the Pod object.
    """
    try:
        return await http.get(PODS, pod.name, pod.namespace)
    except Forbidden:
        return None


def _choose_container(given: str, pod: Any) -> str:
    """The given container, or else the one that kubectl would choose.

    If the pod could not be read, the default is "", which the server accepts if there is only one container.
    """
    return given or ("" if pod is None else workloads.default_container(pod, None))


def _word(word: object) -> str:
    if not is_text(word):
        raise wrong_shape("the words of command", "strings", word, InputError)
    return str(word)
