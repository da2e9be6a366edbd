"""The wires (I/O backends) for a `Cluster`'s clients. They interrupt a waiting call if an operator makes a mistake."""

import asyncio
import selectors
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Any, Final

from knarr._core import Completions
from knarr.client.looping import AsyncioWire
from knarr.client.wire import Blocking
lazy from knarr.testing.operator import StrictOperator

_CHECK_SECONDS: Final = 0.25


def raise_mistakes(operators: Sequence[StrictOperator]) -> None:
    __tracebackhide__ = True
    for operator in operators:
        operator.raise_mistake()


class InterruptibleBlocking(Blocking):
    def __init__(self, operators: Sequence[StrictOperator]) -> None:
        self._operators = operators

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        if not self._operators:
            return await super().do(method, *arguments, **options)
        raise_mistakes(self._operators)
        completions, result = Completions(), Future[Any]()
        pending = method((completions, result), *arguments, **options)
        try:
            with selectors.DefaultSelector() as selector:
                selector.register(completions, selectors.EVENT_READ)
                while not result.done():
                    if selector.select(_CHECK_SECONDS):
                        completions.run()
                    raise_mistakes(self._operators)
        finally:
            pending.cancel()
        return result.result()


class InterruptibleAsyncio(AsyncioWire):
    def __init__(self, operators: Sequence[StrictOperator]) -> None:
        super().__init__()
        self._operators = operators

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        if not self._operators:
            return await super().do(method, *arguments, **options)
        raise_mistakes(self._operators)
        call = asyncio.create_task(super().do(method, *arguments, **options))
        try:
            while not (await asyncio.wait([call], timeout=_CHECK_SECONDS))[0]:
                raise_mistakes(self._operators)
            return call.result()
        finally:
            call.cancel()
