"""`-v=6`: logs each request with its result and duration. Headers and bodies are never logged."""

import time
from collections.abc import Callable
from typing import Any

from knarr.client.errors import ApiError
from knarr.client.wire import Wire


class RequestLog:
    """A `Wire` that wraps another `Wire` and logs each request."""

    def __init__(self, wire: Wire, server: str, log: Callable[[str], None]) -> None:
        self._wire, self._server, self._log = wire, server, log

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        if method.__name__ not in ("request", "stream", "socket"):
            return await self._wire.do(method, *arguments, **options)
        verb, path = arguments[:2] if method.__name__ == "request" else ("GET", arguments[0])
        began, status = time.monotonic(), "interrupted"
        try:
            result = await self._wire.do(method, *arguments, **options)
            status = "success"
            return result
        except ApiError as error:
            status = f"{error.code} {error.reason}" if error.code else "no response"
            raise
        finally:
            request = f'verb="{verb}" url="{self._server}{path}"'
            milliseconds = round((time.monotonic() - began) * 1000)
            self._log(f'{time.strftime("I%m%d %H:%M:%S")} "Response" {request} status="{status}" {milliseconds=}')

    async def sleep(self, seconds: float) -> None:
        await self._wire.sleep(seconds)
