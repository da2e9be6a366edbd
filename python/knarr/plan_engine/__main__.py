"""The child process of a plan. `knarr.planning.child` starts it, and describes its messages."""

import gc
import json
import logging
import os
import select
import shutil
import signal
import sys
import threading
from pathlib import Path
from typing import Final, NoReturn

from knarr.client.protocol import Object
from knarr.planning.errors import PlanError
lazy from knarr.cluster import assembly
lazy from knarr.plan_engine.control_plane import ControlPlane

_ALLOCATIONS_BETWEEN_COLLECTIONS: Final = 200_000


class _Parent:
    """The pipes to the parent. If the parent closes them or dies, this process removes its folder and exits."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._output = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        signal.signal(signal.SIGTERM, lambda *_: self.exit_now())
        threading.Thread(target=self._exit_on_hangup, name="knarr-hangup", daemon=True).start()

    def receive(self) -> Object:
        line = sys.stdin.buffer.readline()
        if not line.endswith(b"\n"):
            self.exit_now()
        message: Object = json.loads(line)
        return message

    def send(self, message: Object) -> None:
        try:
            self._output.write(json.dumps(message, separators=(",", ":")).encode() + b"\n")
            self._output.flush()
        except BrokenPipeError:
            self.exit_now()

    def admit(self, pod: Object) -> Object:
        self.send({"admit": pod})
        return self.receive()

    def read_sockets(self, node: str, namespace: str) -> Object:
        self.send({"sockets": [node, namespace]})
        return self.receive()

    def _exit_on_hangup(self) -> None:
        """Exit when the parent closes the pipe. This has its own thread, because the main thread may be busy."""
        poller = select.poll()
        poller.register(sys.stdin.fileno(), select.POLLHUP)
        poller.poll()
        self.exit_now()

    def exit_now(self) -> NoReturn:
        """Remove the copy's folder and exit at once. The copy needs no orderly stop."""
        shutil.rmtree(self._folder, ignore_errors=True)
        os._exit(0)


def main() -> None:
    gc.set_threshold(_ALLOCATIONS_BETWEEN_COLLECTIONS)
    logging.disable(logging.CRITICAL)
    with assembly.temporary_folder() as folder:
        parent = _Parent(folder)
        control_plane = ControlPlane(folder, parent.admit, parent.read_sockets)
        while True:
            arguments = parent.receive()
            name = arguments.pop("call")
            try:
                parent.send({"result": getattr(control_plane, name)(**arguments)})
            except PlanError as error:
                parent.send({"error": str(error)})
            except Exception as error:  # noqa: BLE001 - the parent reports the error
                parent.send({"error": f"the copy of the cluster failed to {name}: {type(error).__name__}: {error}"})


if __name__ == "__main__":
    main()
