"""What the runtime has is compared with what workers know, while pods come and go."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

from knarr.agent.pods.pleg import Pleg
from knarr.agent.pods.podspec import POD_UID
from knarr.agent.runtime import Container, ContainerState, Runtime, Sandbox


def container(uid: str, state: ContainerState) -> Container:
    return Container(f"c-{uid}", "", "c", 0, state, 0, labels={POD_UID: uid})


class Worker:
    """Believes that its container runs."""

    def __init__(self, uid: str) -> None:
        self.sandboxes: dict[str, Sandbox] = {}
        self.containers = {f"c-{uid}": container(uid, ContainerState.RUNNING)}

    def on_relist(self, sandboxes: Mapping[str, Sandbox], containers: Mapping[str, Container]) -> None:
        self.containers = dict(containers)

    def on_container_change(self, container: Container) -> None:
        self.containers[container.id] = container


def test_ends_are_seen_while_new_pods_arrive() -> None:
    workers = {uid: Worker(uid) for uid in ("a", "b")}

    class Ended:
        """All containers have ended; whoever asks about one meets a new pod."""

        async def sandboxes(self, labels: Mapping[str, str]) -> list[Sandbox]:
            return []

        async def containers(self, labels: Mapping[str, str]) -> list[Container]:
            return [container(uid, ContainerState.EXITED) for uid in ("a", "b")]

        async def container(self, container_id: str) -> Container:
            workers.setdefault(f"new-{container_id}", Worker("new"))
            return replace(container(container_id.removeprefix("c-"), ContainerState.EXITED), finished_at=1)

    def orphan(uid: str) -> None:
        raise AssertionError(uid)

    pleg = Pleg(cast("Runtime", Ended()), "i", lambda: cast("Any", workers), orphan)
    asyncio.run(pleg.relist())
    assert [workers[uid].containers[f"c-{uid}"].state for uid in ("a", "b")] == [ContainerState.EXITED] * 2


async def test_an_exit_is_seen_when_a_slow_runtime_records_it_seconds_after_its_event(monkeypatch: Any) -> None:
    worker, sleep = Worker("a"), AsyncMock()
    monkeypatch.setattr("knarr.agent.pods.pleg.asyncio", Mock(sleep=sleep))

    async def record(_container_id: str) -> Container:
        waited = sum(call.args[0] for call in sleep.await_args_list)
        return container("a", ContainerState.EXITED if waited > 10 else ContainerState.RUNNING)

    await Pleg(Mock(container=record), "i", dict, Mock()).await_exit(worker, "c-a")
    assert worker.containers["c-a"].state is ContainerState.EXITED
