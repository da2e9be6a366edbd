"""The methods of `Client` that try a change on a copy of the cluster. docs/guides/plan.md is the manual."""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any
lazy import asyncio

from knarr.client import drain
from knarr.client.http import HttpClient
from knarr.client.resources import NODES, PODS
from knarr.client.wire import Blocking, finish
from knarr.sdk.arguments import checked, manifest, must_be, reference
from knarr.sdk.kinds import Kinds
from knarr.sdk.objects import InputError, wrap_dicts
from knarr.sdk.signatures import Propagation
from knarr.sdk.writing import Manifest, Writing
lazy from knarr.planning import PlanReport
lazy from knarr.planning.child import Child
lazy from knarr.planning.errors import CommandStuck, PlanError
lazy from knarr.planning.rehearsal import Rehearsal, rehearse

_FLAG = must_be("True or False", lambda value: isinstance(value, bool), optional=False)


def _nodes(name: str, value: Any) -> None:
    for each in value if isinstance(value, list) and value else [value]:
        reference(name, each)


class Planning(Writing):
    """The part of `Client` that plans. Each method changes nothing, and returns what `knarr plan` reports: `print` it,
    or look at `verdict`. They raise PlanError, and the errors of the change itself."""

    @checked()
    async def plan_apply(self, what: Manifest, *, namespace: str | None = None, force: bool = True) -> PlanReport:
        """What `apply` would do to addresses, data and pods. It changes nothing."""
        what = list(what) if isinstance(what, Iterator) else what  # The command may run twice.

        async def apply(copy: Writing, rehearsal: Rehearsal) -> None:
            try:
                await copy.apply(what, namespace=namespace, force=force)
            except CommandStuck:  # `apply` can get stuck only while it waits for a new CRD's kind.
                raise PlanError("a plan cannot use a kind that the same change defines: apply its CRD first") from None

        return await self._plan("apply", namespace, apply)

    @checked(target=manifest)
    async def plan_delete(
        self, target: Any, name: str = "", namespace: str | None = None, *, propagation: Propagation = "Background"
    ) -> PlanReport:
        """What `delete` would do to addresses, data and pods. It changes nothing."""
        target = list(target) if isinstance(target, Iterator) else target
        return await self._plan(
            "delete", namespace, lambda copy, _: copy.delete(target, name, namespace, propagation=propagation)
        )

    @checked(ignore_daemonsets=_FLAG, delete_emptydir_data=_FLAG)
    async def plan_drain(
        self,
        node: str | Mapping[str, Any],
        *,
        force: bool = False,
        ignore_daemonsets: bool = False,
        delete_emptydir_data: bool = False,
    ) -> PlanReport:
        """What `knarr drain` would do, with the flags of the same names. It changes nothing."""
        name = (await self._kinds.target_of_kind(NODES, node)).name
        options = drain.DrainOptions(
            force=force, ignore_daemonsets=ignore_daemonsets, delete_emptydir_data=delete_emptydir_data
        )
        return await self._plan(f"drain {name}", None, lambda _, rehearsal: _drain(rehearsal.client, name, options))

    @checked(node=_nodes)
    async def plan_lose(self, node: str | Mapping[str, Any] | list[Any]) -> PlanReport:
        """What would happen if a node, or a list of them, stopped responding for good. It changes nothing."""
        nodes = node if isinstance(node, list) else [node]
        names = [(await self._kinds.target_of_kind(NODES, each)).name for each in nodes]

        async def lose(copy: Writing, rehearsal: Rehearsal) -> None:
            rehearsal.lose(names)

        return await self._plan(f"lose {' '.join(names)}", None, lose)

    async def _plan(
        self, change: str, namespace: str | None, command: Callable[[Writing, Rehearsal], Awaitable[object]]
    ) -> PlanReport:
        default_namespace = self._kinds.default_namespace
        children: list[Child] = []

        def run_command(rehearsal: Rehearsal) -> None:
            rehearsal.mirror.to_object = wrap_dicts
            copy = Writing()
            copy._manager = self._manager
            copy._http = rehearsal.client
            copy._kinds = Kinds(rehearsal.client, default_namespace)

            async def run() -> None:
                await command(copy, rehearsal)

            finish(run())

        def plan() -> PlanReport:
            return rehearse(self._http, namespace or default_namespace, change, run_command, on_child=children.append)

        if isinstance(self._http.wire, Blocking):
            return plan()
        try:
            return await asyncio.to_thread(plan)
        except asyncio.CancelledError:
            for child in children:
                child.interrupt()
            raise


async def _drain(http: HttpClient, node: str, options: drain.DrainOptions) -> None:
    await drain.cordon(http, node)
    chosen = []
    for pod in (await http.list(PODS, field_selector=f"spec.nodeName={node}"))["items"]:
        verdict = await drain.check_pod(http, pod, options)
        if verdict.error:
            raise InputError(f"cannot delete {verdict.error}: {pod['metadata']['namespace']}/{pod['metadata']['name']}")
        chosen += [pod] if verdict.remove else []
    if errors := [each async for each in drain.remove(http, chosen, options, lambda _: None, lambda _: None)]:
        raise PlanError(errors[0])
