"""A server assembled in Python as a separate program, like a user of knarr.apiserver would write it. It reads
commands from standard input.

usage: python -m tests.support.composed DATA_DIR ADDRESS PORT [history]

    add FILE     serve the kind that this Python file declares as KIND
    remove G V P stop serving the kind of this group, version and plural
    hook         add a Python hook to Pod that checks each new one
    hold         hold the GIL, in a thread, until the next line
    quit

It answers each command with one line. The first line says that the server is ready.
"""

import ctypes
import dataclasses
import importlib.util
import sys
import threading
from pathlib import Path
from typing import Any

from knarr.api import all_kinds
from knarr.apiserver import ApiServer, Options
from knarr.apiserver.history.options import HistoryOptions
from knarr.cluster.config import Config, resolve_config
from knarr.cluster.pki.prepare import prepare
from knarr.declare import Kind


def judge(request: dict[str, Any], new: dict[str, Any], old: dict[str, Any] | None) -> list[dict[str, Any]]:
    """What a site's own rule looks like: every container names its registry."""
    errors = []
    for index, container in enumerate(new["spec"]["containers"]):
        if "/" not in container["image"]:
            path = f"spec.containers[{index}].image"
            errors.append({"field": path, "reason": "Invalid", "value": container["image"], "detail": "no registry"})
    return errors


def load_kind(path: Path) -> Kind:
    """The KIND of a Python file. Raises TypeError where it is none."""
    spec = importlib.util.spec_from_file_location(path.stem, path)
    if spec is None or spec.loader is None:
        raise TypeError(f"{path} is no Python file")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    if not isinstance(module.KIND, Kind):
        raise TypeError(f"{path} declares no KIND")
    return module.KIND


def configure(data_dir: str, address: str, port: int) -> Config:
    """Certificates and settings of a server in a folder of its own."""
    config = resolve_config(data_dir, {"node_ip": address, "port": port, "node_name": "composed", "runtime": "hollow"})
    prepare(config)
    return config


def options_of(config: Config) -> Options:
    paths = config.paths
    return Options(str(paths.store), str(paths.pki), config.node_ip, config.port, config.service_cidr)


def run(server: ApiServer, command: str, argument: str) -> str:
    """Carry out one command; the answer's line."""
    if command == "add":
        try:
            server.add_kinds(load_kind(Path(argument)))
        except ValueError as error:
            return f"refused: {error}".replace("\n", " ")
        return "added"
    if command == "remove":
        server.remove_kind(*argument.split())
        return "removed"
    if command == "hook":
        pod = next(kind for kind in all_kinds() if kind.kind == "Pod")
        server.add_kinds(dataclasses.replace(pod, hooks={"validateCreate": judge}))
        return "hooked"
    if command == "hold":
        # PyDLL calls without releasing the GIL. The shell writes the line, so the GIL is held when it arrives.
        holder = threading.Thread(target=ctypes.PyDLL(None).system, args=(b"echo holding; read line",))
        holder.start()
        holder.join()
        return "released"
    return f"unknown command {command}"


def main() -> None:
    data_dir, address, port, *features = sys.argv[1:]
    config = configure(data_dir, address, int(port))
    options = options_of(config)
    if "history" in features:
        options = dataclasses.replace(options, history=HistoryOptions(str(config.paths.history)))
    server = ApiServer.open(options)
    server.start(options)
    print("serving", flush=True)
    try:
        for line in sys.stdin:
            command, _, argument = line.strip().partition(" ")
            if command == "quit":
                break
            print(run(server, command, argument), flush=True)
    finally:
        server.stop()


if __name__ == "__main__":
    main()
