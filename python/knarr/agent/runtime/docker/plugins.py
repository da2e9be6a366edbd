"""Runs the CNI plugins for a sandbox, because Docker, unlike a CRI runtime, does not.

Source: CNI specification 0.4.0: a plugin is a program that gets its configuration on standard input, and its task in
the environment. Each plugin gets the result of the previous plugin.
"""

import asyncio
import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from knarr.kits.patience import patient_timeout
from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import exists, glob
from knarr.kits.text.quantity import quantity
from knarr.network import cni_files

from .. import PortMapping, RuntimeCallError, SandboxSpec
from ..disk import read_state

LINK = "eth0"
BURST_BITS = 2**32 - 1
PLUGIN_SECONDS = 240.0
"""The timeout of one plugin, the same as a CRI runtime's for starting a sandbox."""


@dataclass(frozen=True)
class Plugins:
    """Connects sandboxes to the pod network."""

    bin_dir: str  # has the CNI plugins
    conf_dir: Path  # has the network's configuration
    results_dir: Path  # has a record for each connected sandbox

    def configured(self) -> bool:
        """Whether a CNI network configuration exists."""
        return bool(cni_files.list_files(self.conf_dir))

    async def add(self, sandbox_id: str, spec: SandboxSpec, namespace: str) -> None:
        """Connect a sandbox. namespace: the path of its network namespace. Raises RuntimeCallError."""
        record = {
            "network": self._read_network_config(),
            "ports": [port_mapping(port) for port in spec.ports],
            "arguments": f"IgnoreUnknown=1;K8S_POD_NAMESPACE={spec.namespace};K8S_POD_NAME={spec.name}"
            f";K8S_POD_INFRA_CONTAINER_ID={sandbox_id};K8S_POD_UID={spec.uid}",
            "capabilities": capability_arguments(spec),
        }
        # Write the record first, so that the plugins can clean up after any failure.
        self._write(sandbox_id, record)
        await self._run("ADD", sandbox_id, {**record, "network": {"plugins": [{"type": "loopback"}]}}, "lo", namespace)
        record["result"] = await self._run("ADD", sandbox_id, record, LINK, namespace)
        self._write(sandbox_id, record)

    async def remove(self, sandbox_id: str, namespace: str) -> None:
        """Disconnect a sandbox, if it was connected. Raises RuntimeCallError.

        namespace: the path of the sandbox's network namespace, or "" if the sandbox has ended.
        """
        path = self.results_dir / f"{sandbox_id}.json"
        if not exists(path):
            return
        # If a power cut emptied the record, the sandbox id is enough: the reboot has already cleared the host ports.
        record = read_state(path) or {"network": self._read_network_config(), "ports": [], "arguments": ""}
        await self._run("DEL", sandbox_id, record, LINK, namespace)
        path.unlink(missing_ok=True)

    def addresses(self, sandbox_id: str) -> tuple[str, ...]:
        """The addresses of a sandbox; none for those in the host's network."""
        result = (read_state(self.results_dir / f"{sandbox_id}.json") or {}).get("result") or {}
        return tuple(each["address"].partition("/")[0] for each in result.get("ips") or ())

    def connected(self) -> set[str]:
        """The ids of the sandboxes that were added and not yet removed."""
        return {path.stem for path in glob(self.results_dir, "*.json")}

    def _read_network_config(self) -> Any:
        found = cni_files.list_files(self.conf_dir) or [self.conf_dir / cni_files.TEARDOWN_FILE]
        try:
            return cni_files.read_network(found[0])
        except (OSError, ValueError) as error:
            raise RuntimeCallError(f"cni config uninitialized: {error}") from None

    def _write(self, sandbox_id: str, record: Mapping[str, Any]) -> None:
        self.results_dir.mkdir(parents=True, exist_ok=True)
        write_atomic(self.results_dir / f"{sandbox_id}.json", json.dumps(record).encode())

    async def _run(self, command: str, sandbox_id: str, record: Mapping[str, Any], link: str, namespace: str) -> Any:
        """Run the network's plugins, in reverse order for DEL. Returns the last result."""
        network, result = record["network"], record.get("result")
        environment = {
            **os.environ,
            "CNI_COMMAND": command,
            "CNI_CONTAINERID": sandbox_id,
            "CNI_NETNS": namespace,
            "CNI_IFNAME": link,
            "CNI_ARGS": record["arguments"],
            "CNI_PATH": self.bin_dir,
        }
        plugins: Sequence[Mapping[str, Any]] = network["plugins"]
        offered = {"portMappings": record["ports"], **record.get("capabilities", {})}
        for plugin in plugins if command == "ADD" else plugins[::-1]:
            config = {**plugin, "cniVersion": network.get("cniVersion", "0.4.0"), "name": network.get("name", "lo")}
            if wanted := plugin.get("capabilities"):
                config["runtimeConfig"] = {name: value for name, value in offered.items() if wanted.get(name)}
            if result:
                config["prevResult"] = result
            program = str(Path(self.bin_dir) / plugin["type"])
            if command == "DEL" and not os.access(program, os.X_OK):
                continue  # The plugin's add-on was uninstalled after the pod started.
            output = await _execute_plugin(program, json.dumps(config).encode(), environment)
            if command == "ADD":
                try:
                    result = json.loads(output)
                except ValueError:
                    raise RuntimeCallError(f"CNI plugin {plugin['type']} printed no valid result") from None
        return result


async def _execute_plugin(program: str, stdin: bytes, environment: Mapping[str, str]) -> bytes:
    pipe = asyncio.subprocess.PIPE
    try:
        process = await asyncio.create_subprocess_exec(program, stdin=pipe, stdout=pipe, stderr=pipe, env=environment)
    except OSError as error:
        raise RuntimeCallError(f"cannot run the CNI plugin {program}: {error.strerror}") from None
    try:
        async with patient_timeout(PLUGIN_SECONDS, program):
            output, errors = await process.communicate(stdin)
    except TimeoutError:
        message = f"CNI plugin {Path(program).name} did not finish within {PLUGIN_SECONDS:.0f} s"
        raise RuntimeCallError(message, timed_out=True) from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode == 0:
        return output
    try:
        document = json.loads(output)
        message = f"{document['msg']} {document.get('details') or ''}".strip()
    except ValueError, LookupError:
        message = (output + errors).decode(errors="replace").strip()
    raise RuntimeCallError(f"CNI plugin {Path(program).name} failed: {message}")


def capability_arguments(spec: SandboxSpec) -> dict[str, Any]:
    """The values of the CNI capabilities that plugins may request, except host ports, as containerd sets them."""
    bandwidth: dict[str, int] = {}
    for direction in ("ingress", "egress"):
        if text := spec.annotations.get(f"kubernetes.io/{direction}-bandwidth"):
            try:
                bandwidth |= {f"{direction}Rate": int(quantity(text)), f"{direction}Burst": BURST_BITS}
            except ValueError:
                raise RuntimeCallError(
                    f"the annotation kubernetes.io/{direction}-bandwidth is not a quantity"
                ) from None
    return {
        "io.kubernetes.cri.pod-annotations": dict(spec.annotations),
        "dns": {"servers": spec.dns_servers, "searches": spec.dns_searches, "options": spec.dns_options},
        **({"bandwidth": bandwidth} if bandwidth else {}),
    }


def port_mapping(port: PortMapping) -> dict[str, Any]:
    """Convert a host port to the format of the portmap plugin."""
    return {
        "hostPort": port.host_port,
        "containerPort": port.container_port,
        "protocol": port.protocol.lower(),
        "hostIP": port.host_ip,
    }
