"""The methods of `Client` that reach into containers."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from knarr._arguments import is_text, wrong_shape
from knarr.client import workloads
from knarr.client.containers.remote import Session, open_session
from knarr.client.http import HttpClient
from knarr.client.resources import PODS
from knarr.sdk.arguments import SECONDS_AGO, checked
from knarr.sdk.kinds import Kinds, Target
from knarr.sdk.objects import InputError
from knarr.sdk.streams import Command, Logs
from knarr.sdk.wait import WaitTimeout

if TYPE_CHECKING:
    from knarr.sdk.forward import Forward

_POD_SECONDS: Final = 60.0  # the wait for a workload's first pod


class Containers:
    """Logs, commands, forwarded ports and copies."""

    _http: HttpClient
    _kinds: Kinds

    async def _resolve_pod(
        self, target: Any, namespace: str | None, order: workloads.PodSortKey = workloads.exec_sort_key
    ) -> tuple[Target, Any, Any]:
        """Resolve a target to a pod. For a workload or Service, also returns that object and the chosen pod."""
        found = await self._kinds.target(target, "", namespace, "pod")
        if found.resource == PODS:
            return found, None, None
        owner = await self._http.get(found.resource, found.name, found.namespace)
        labels = workloads.selector_of(owner)
        pods = await workloads.selected_pods(self._http, found.namespace, labels, order, _POD_SECONDS)
        if not pods:
            raise WaitTimeout(f"{found}: no pod within {_POD_SECONDS:g} s", owner)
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
        lines, and `since` to the last seconds. `previous` reads the log from before the last restart."""
        given = {
            "container": container,
            "follow": "true" if follow else "",
            "tailLines": "" if tail is None else str(tail),
            "sinceSeconds": "" if since is None else str(max(1, int(since))),
            "previous": "true" if previous else "",
            "timestamps": "true" if timestamps else "",
        }

        async def chunks() -> AsyncGenerator[bytes, None]:
            found, _, chosen = await self._resolve_pod(pod, namespace, workloads.logs_sort_key)
            path = found.resource.path(found.namespace, found.name, "log")
            params = {key: value for key, value in given.items() if value}
            if chosen is not None:
                params.setdefault("container", workloads.default_container(chosen, None))
            async for chunk in self._http.stream(path, params=params, accept="*/*"):
                yield chunk

        return Logs(chunks)

    @checked()
    def exec(
        self,
        pod: Any,
        command: str | Iterable[str],
        container: str = "",
        *,
        namespace: str | None = None,
        stdin: str | bytes | bool | None = None,
        tty: bool = False,
    ) -> Command:
        """Run a command in a container. `await` returns (exit_code, stdout, stderr); `async with` opens an interactive
        Session. A str runs in `sh -c`. stdin: the input, or True for a Session that writes."""
        words = ["sh", "-c", command] if isinstance(command, str) else [_word(word) for word in command]
        return self._command(pod, "exec", words, container, namespace, stdin, tty)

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
    ) -> Command:
        async def start_session() -> Session:
            found, name = await self._pod_and_container(container, namespace, pod)
            path = found.resource.path(found.namespace, found.name, subresource)
            interactive = stdin not in (None, False)
            return await open_session(self._http, path, name, words, stdin=interactive, tty=tty)

        return Command(start_session, stdin if isinstance(stdin, str | bytes) else None)

    @checked()
    def port_forward(self, pod: Any, port: int, *, namespace: str | None = None, local_port: int = 0) -> Forward:
        """Forward a local port to a pod: `async with client.port_forward("web-0", 80) as local:` returns the port on
        127.0.0.1."""
        from knarr.sdk.forward import Forward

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
        from knarr.sdk.copy import copy

        await copy(self._http, partial(self._pod_and_container, container, namespace), source, to)

    async def _pod_and_container(self, container: str, namespace: str | None, pod: Any) -> tuple[Target, str]:
        found, _, chosen = await self._resolve_pod(pod, namespace)
        return found, container or (workloads.default_container(chosen, None) if chosen is not None else "")


def _word(word: object) -> str:
    if not is_text(word):
        raise wrong_shape("the words of command", "strings", word, InputError)
    return str(word)
