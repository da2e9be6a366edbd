"""Reads a directory of CNI configurations as containerd does: the first file by name is the pod network."""

import json
import os
from pathlib import Path

from knarr.kits.objects import Object
from knarr.kits.system.presence import is_dir

OWN_FILE = "10-knarr.conflist"
TEARDOWN_FILE = "zz-knarr-teardown.conflist"
"""containerd cannot stop a sandbox without a configuration. This one sorts last, and no pod is started with it."""
SUFFIXES = (".conf", ".conflist", ".json")


def list_files(directory: Path) -> list[Path]:
    """The configurations for new pods, in the runtime's order."""
    try:
        names = sorted(os.listdir(directory))
    except FileNotFoundError:
        return []
    paths = (directory / name for name in names if name.endswith(SUFFIXES) and name != TEARDOWN_FILE)
    return [path for path in paths if not is_dir(path)]


def read_network(path: Path) -> Object:
    """Read a configuration as a list of plugins. Raises OSError, ValueError."""
    network = json.loads(path.read_bytes().decode(errors="replace"))
    if not isinstance(network, dict):
        raise ValueError("it is not a JSON object")
    if path.suffix != ".conflist":
        network = {key: network[key] for key in ("cniVersion", "name") if key in network} | {"plugins": [network]}
    plugins = network.get("plugins")
    if not isinstance(plugins, list) or not plugins:
        raise ValueError("it has no plugins")
    if not all(isinstance(each, dict) and isinstance(each.get("type"), str) and each["type"] for each in plugins):
        raise ValueError("a plugin has no type")
    if not network.get("name"):
        raise ValueError("it has no name")
    return dict(network)


def why_unusable(directory: Path, bin_dir: str) -> str:
    """Why the runtime cannot connect a new pod; "" if it can."""
    files = list_files(directory)
    if not files:
        return f"there is no CNI configuration in {directory}"
    try:
        plugins = read_network(files[0])["plugins"]
    except (OSError, ValueError) as error:
        return f"the CNI configuration {files[0]} is invalid: {error}"
    allocators = [each["ipam"] for each in plugins if isinstance(each.get("ipam"), dict)]
    needed = {"loopback", *(str(each["type"]) for each in (*plugins, *allocators) if each.get("type"))}
    missing = sorted(name for name in needed if not _is_program(Path(bin_dir, name)))
    return f"{files[0].name} needs CNI plugins that are not in {bin_dir}: {', '.join(missing)}" if missing else ""


def _is_program(path: Path) -> bool:
    return os.path.isfile(path) and os.access(path, os.X_OK) and path.stat().st_size > 0


def is_other_network(path: Path, bridge: str) -> bool:
    """Whether the file is valid, and connects pods without our bridge.

    A file that mentions our bridge or our file is not another network: Multus and Istio copy or refer to our file.
    """
    if path.name == OWN_FILE:
        return False
    try:
        network = read_network(path)
    except OSError, ValueError:
        return False
    text = json.dumps(network)
    return network["plugins"][0]["type"] != "loopback" and f'"{bridge}"' not in text and OWN_FILE not in text


def replacement(directory: Path, bridge: str) -> str:
    """If the first file sorts before ours and defines another network, return its name. Otherwise return ""."""
    first = list_files(directory)[:1]
    return next((path.name for path in first if path.name < OWN_FILE and is_other_network(path, bridge)), "")
