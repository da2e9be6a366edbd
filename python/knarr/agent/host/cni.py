"""The CNI configuration of the pod network: a bridge with host-local addresses, and portmap for hostPort.

Traffic that leaves the pod network is masqueraded by the node's own nftables table, not by the plugin
(knarr.network.pod_routes.masquerade).
"""

import json
import shutil
import time
from contextlib import suppress
from pathlib import Path

from knarr.kits.objects import Object
from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import exists, glob, is_dir
from knarr.kits.system.process import boot_id
from knarr.network import host_ports
from knarr.network.attachments import LIBCNI_RESULTS
from knarr.network.cni_files import OWN_FILE, TEARDOWN_FILE, list_files, read_network

from ..config import AgentConfig

STANDARD_DIR = Path("/etc/cni/net.d")
CHAINED_FILE = "chained.conflist"
"""A copy of our configuration while others have added plugins to it, from which a lost file is restored."""
FORCED_FILE = "00-0-knarr-teardown.conflist"
"""This configuration sorts first. It exists only while `knarr down` stops pods without an add-on's plugins."""
WRITE_SECONDS = 2.0
"""An invalid file is not repaired for this long, because an installer may be in the middle of writing it."""


def conf_dir(config: AgentConfig) -> Path:
    """The runtime's CNI configuration directory. If the built-in network is off, this is the directory that network
    add-ons install into."""
    own = config.cni_dir / "net.d"
    if config.host_paths and not config.builtin_network and is_dir(STANDARD_DIR):
        return own if exists(own) and own.samefile(STANDARD_DIR) else STANDARD_DIR
    return own


def conflist(pod_cidrs: tuple[str, ...], bridge: str, ipam_dir: Path, mtu: int = 0) -> Object:
    """Build the CNI configuration. An `mtu` of 0 leaves the kernel's default."""
    return {
        "cniVersion": host_ports.CNI_VERSION,
        "name": bridge,  # The plugins mark their rules with this name, so it must differ between bridges.
        "plugins": [
            {
                "type": "bridge",
                "bridge": bridge,
                "isGateway": True,
                "isDefaultGateway": True,
                "forceAddress": True,  # The bridge's address changes when the node gets another range.
                **({"mtu": mtu} if mtu else {}),
                "hairpinMode": True,  # A pod can reach itself through its Service.
                "ipam": {
                    "type": "host-local",
                    "dataDir": str(ipam_dir),
                    "ranges": [[{"subnet": cidr}] for cidr in pod_cidrs],
                },
            },
            host_ports.PLUGIN,
        ],
    }


def write(directory: Path, pod_cidrs: tuple[str, ...], bridge: str, ipam_dir: Path, mtu: int = 0) -> None:
    """Write the CNI configuration, but only if it has changed, because the runtime watches the folder. Plugins that
    others have added to the configuration are kept."""
    path = directory / OWN_FILE
    backup = ipam_dir.parent / CHAINED_FILE
    current = _read_valid(path)
    saved = _read_valid(backup)
    if current is None and exists(path) and abs(time.time() - path.stat().st_mtime) < WRITE_SECONDS:
        return
    plain = conflist(pod_cidrs, bridge, ipam_dir, mtu)
    wanted = _with_chained_plugins(plain, current or saved or plain)
    if wanted != current:
        _write_network(path, wanted)
    if wanted == plain:
        backup.unlink(missing_ok=True)
    elif wanted != saved:
        _write_network(backup, wanted)


def _with_chained_plugins(plain: Object, existing: Object) -> Object:
    bridge, portmap = plain["plugins"]
    chained = [each for each in existing["plugins"] if each["type"] != bridge["type"]]
    if all(each["type"] != portmap["type"] for each in chained):
        chained.insert(0, portmap)
    # Add the portmap options that an earlier release did not write. An entry that someone has edited stays as it is.
    chained = [portmap if portmap | each == portmap else each for each in chained]
    return plain | existing | {"name": plain["name"], "plugins": [bridge, *chained]}


def _read_valid(path: Path) -> Object | None:
    try:
        return read_network(path)
    except FileNotFoundError, ValueError:
        return None


def _write_network(path: Path, network: Object) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(path, json.dumps(network, indent=1).encode())


def ranges(directory: Path) -> tuple[str, ...]:
    """Read the pod CIDRs from the CNI configuration; empty if the file is missing or damaged."""
    try:
        return tuple(each["subnet"] for (each,) in read_network(directory / OWN_FILE)["plugins"][0]["ipam"]["ranges"])
    except FileNotFoundError, ValueError, LookupError, TypeError:
        return ()


def withdraw(config: AgentConfig) -> None:
    """Remove our configuration, so that no new pod gets the bridge."""
    for path in (config.cni_dir / "net.d" / OWN_FILE, config.cni_dir / CHAINED_FILE):
        path.unlink(missing_ok=True)


def allow_teardown(config: AgentConfig, has_pods: bool) -> None:
    """Provide a fallback CNI configuration so that containerd can stop pods. The fallback is removed when no pods are
    left, or when another configuration exists."""
    path = conf_dir(config) / TEARDOWN_FILE
    if not has_pods or list_files(path.parent):
        path.unlink(missing_ok=True)
    elif _read_valid(path) is None:
        _write_for_teardown(config, path)


def force_teardown(config: AgentConfig) -> None:
    """Let the runtime stop pods without the plugins of add-ons, which may be missing or need the API server."""
    _write_for_teardown(config, config.cni_dir / "net.d" / FORCED_FILE)
    # Remove the Docker runtime's records too, because they name the plugins to call for each pod.
    shutil.rmtree(config.cni_dir / "results", ignore_errors=True)


def end_forced_teardown(config: AgentConfig) -> None:
    (config.cni_dir / "net.d" / FORCED_FILE).unlink(missing_ok=True)


def _write_for_teardown(config: AgentConfig, path: Path) -> None:
    # The plugins use the pod's id to find its address and rules, so the range does not matter.
    _write_network(path, conflist((config.settings.cluster_cidr,), config.bridge, config.cni_dir / "ipam"))


def remove_state(config: AgentConfig) -> None:
    """Remove what only running pods need. The files and plugins of add-ons stay for the next start."""
    for name in ("ipam", "results"):
        shutil.rmtree(config.cni_dir / name, ignore_errors=True)
    for name in (OWN_FILE, TEARDOWN_FILE, FORCED_FILE):
        (config.cni_dir / "net.d" / name).unlink(missing_ok=True)
    for folder in (config.cni_dir / "net.d", config.cni_dir / "bin", config.cni_dir):
        with suppress(OSError):  # The folder is missing, or still has other files.
            folder.rmdir()


def recover_after_boot(ipam_dir: Path, network: str, results: Path = LIBCNI_RESULTS) -> None:
    """Release the addresses that pods had before the machine booted. Call it before any sandbox is created.

    If no boot id is recorded, nothing is released, because the pods of an earlier release may still be running.
    """
    record = ipam_dir / "boot-id"
    boot = boot_id().encode()
    if exists(record):
        if record.read_bytes() == boot:
            return
        for path in glob(ipam_dir / network, "*"):
            # Keep the plugin's record of the last address that it assigned. New pods then do not get addresses that
            # the API still shows for old pods.
            if not path.name.startswith(("last_reserved_ip", "lock")):
                path.unlink()
        # libcni does not fsync its records, so a reboot can leave them empty. Remove the empty records, because older
        # versions of libcni cannot delete a network that has an empty record.
        for path in (*glob(results, f"{network}-*"), *glob(results, "cni-loopback-*")):
            with suppress(FileNotFoundError):
                if not path.stat().st_size:
                    path.unlink()
    ipam_dir.mkdir(parents=True, exist_ok=True)
    write_atomic(record, boot)
