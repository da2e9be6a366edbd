"""The process that runs a plan's copy. The copy needs its own process, because it makes its clock jump.

Each message is a line of JSON. A call is `{"call": NAME, ...arguments}`, and its reply has `result` or `error`. Before
the reply, the child may ask `{"admit": POD}` or `{"sockets": [NODE, NAMESPACE]}`. plan_engine/__main__.py is the other
side.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from typing import IO, Any, Final

from knarr.client.protocol import Object, Resource
from knarr.planning.errors import PlanError

_MODULE: Final = "knarr.plan_engine"
_EXIT_SECONDS_MAX: Final = 30


def resource_fields(resource: Resource) -> list[Any]:
    """The arguments of `Resource`, for a message."""
    return [resource.group, resource.version, resource.plural, resource.kind, resource.namespaced]


def _start_engine(errors: IO[bytes], environment: dict[str, str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-P", "-m", _MODULE],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=errors,
        env=environment,
        start_new_session=True,  # Ctrl-C reaches only this process, which then closes the child.
    )


class Child:
    """The child process. It removes its files and exits when its input is closed, so it never outlives this process."""

    def __init__(self) -> None:
        self.admit: Callable[[Object], Object] = lambda pod: {}
        self.read_sockets: Callable[[str, str], Object] = lambda node, namespace: {}
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - `close` closes the file
        # Drop the proxy variables, because the child connects only to its own API server.
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        self._process = _start_engine(self._errors, environment)
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._input = self._process.stdin
        self._output = self._process.stdout

    def call(self, name: str, **arguments: Any) -> Any:
        """Call a method in the child, and return its result. Raises PlanError."""
        reply = self._exchange({"call": name, **arguments})
        while "admit" in reply or "sockets" in reply:
            answer = self.admit(reply["admit"]) if "admit" in reply else self.read_sockets(*reply["sockets"])
            reply = self._exchange(answer)
        if "error" in reply:
            raise PlanError(reply["error"])
        return reply["result"]

    def _exchange(self, message: Object) -> Object:
        with suppress(BrokenPipeError):
            self._input.write(json.dumps(message, separators=(",", ":")).encode() + b"\n")
            self._input.flush()
        line = self._output.readline()
        if not line.endswith(b"\n"):
            code = self._process.wait()
            self._errors.seek(0)
            last_line = self._errors.read().decode(errors="replace").strip().rpartition("\n")[2]
            raise PlanError(f"the copy of the cluster ended with code {code}: {last_line or 'it gave no reason'}")
        reply: Object = json.loads(line)
        return reply

    def interrupt(self) -> None:
        """Make the current or next call fail. Any thread may call this."""
        self._process.terminate()

    def close(self) -> None:
        with suppress(BrokenPipeError):
            self._input.close()
        self._output.close()
        try:
            self._process.wait(_EXIT_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._errors.close()
