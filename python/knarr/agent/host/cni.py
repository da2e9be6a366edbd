"""The CNI configuration of the pod network: a bridge with host-local addresses, and portmap for hostPort.

Traffic that leaves the pod network is masqueraded by a table of the node, not by the plugin
(knarr.network.pod_routes.masquerade).
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from knarr.kits.system.paths import write_atomic
from knarr.kits.system.process import boot_id
from knarr.network import host_ports
from knarr.network.attachments import LIBCNI_RESULTS

CONFLIST = "10-knarr.conflist"


def conflist(pod_cidrs: tuple[str, ...], bridge: str, ipam_dir: Path, mtu: int = 0) -> dict[str, object]:
    """Build the CNI configuration. An `mtu` of 0 leaves the kernel's default."""
    return {
        "cniVersion": host_ports.CNI_VERSION,
        "name": bridge,  # The plugins mark their rules with this name, so each bridge has its own.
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


def write(conf_dir: Path, pod_cidrs: tuple[str, ...], bridge: str, ipam_dir: Path, mtu: int = 0) -> None:
    """Write the file if it differs; the runtime watches the folder."""
    data = json.dumps(conflist(pod_cidrs, bridge, ipam_dir, mtu), indent=1).encode()
    path = conf_dir / CONFLIST
    conf_dir.mkdir(parents=True, exist_ok=True)
    if not path.exists() or path.read_bytes() != data:
        write_atomic(path, data)


def ranges(conf_dir: Path) -> tuple[str, ...]:
    """Read the pod CIDRs from the CNI configuration; empty if the file is missing or damaged by a power cut."""
    try:
        plugins = json.loads((conf_dir / CONFLIST).read_bytes())["plugins"]
    except (FileNotFoundError, ValueError):
        return ()
    return tuple(each["subnet"] for (each,) in plugins[0]["ipam"]["ranges"])


def recover_after_boot(ipam_dir: Path, network: str, results: Path = LIBCNI_RESULTS) -> None:
    """Release the addresses that pods had before the machine booted. Call it before any sandbox is created.

    If no boot id is recorded, nothing is released, because the pods of an earlier release may still be running.
    """
    record, boot = ipam_dir / "boot-id", boot_id().encode()
    if record.exists():
        if record.read_bytes() == boot:
            return
        for path in (ipam_dir / network).glob("*"):
            # Keep the plugin's last address, so that new pods do not get addresses that the API still shows.
            if not path.name.startswith(("last_reserved_ip", "lock")):
                path.unlink()
        # Remove empty records: libcni does not fsync them, and older versions then cannot delete the network.
        for path in (*results.glob(f"{network}-*"), *results.glob("cni-loopback-*")):
            with suppress(FileNotFoundError):
                if not path.stat().st_size:
                    path.unlink()
    ipam_dir.mkdir(parents=True, exist_ok=True)
    write_atomic(record, boot)
