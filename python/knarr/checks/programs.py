"""Checks of what must be installed: the container runtime, programs, CNI plugins and libnftables.

The runtimes' clients are slow to import, so each check imports its own.
"""

import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing
lazy import asyncio

from knarr.agent import AgentConfig, AgentError
from knarr.agent.host.paths import cni_bin_dir
from knarr.agent.host.requirements import OWN_RUNTIME_PROGRAMS, require_cri, require_docker, require_program
from knarr.checks.host import Host
from knarr.checks.result import Result, error, fatal, ok, warning
from knarr.cluster.config import Config
from knarr.kits import restic
from knarr.kits.system.presence import is_dir
from knarr.network import nft
from knarr.network.policy import port_guard
lazy from knarr.agent.runtime import RuntimeCallError
lazy from knarr.agent.runtime.cri import CriRuntime
lazy from knarr.agent.runtime.docker.engine import Engine

RESTIC_SECONDS_MAX = 30


def check_requirement(severity: Callable[[str, str], Result], require: Callable[..., str], *arguments: str) -> Result:
    """Run one of the agent's checks, and convert its error to a result."""
    try:
        return ok(require(*arguments))
    except AgentError as cause:
        return severity(cause.message, cause.hint)


def check_runtime(config: Config, host: Host) -> Iterator[Result]:
    if config.docker_endpoint is not None:
        yield check_docker(config.docker_endpoint, host)
    elif config.cri is None:
        for name in OWN_RUNTIME_PROGRAMS:
            yield check_requirement(fatal, require_program, name, host.install_command(name))
    else:
        # Not fatal: at boot, the agent waits for a runtime that starts later.
        yield check_requirement(error, require_cri, config.cri)


def check_docker(endpoint: str, host: Host) -> Result:
    try:
        require_docker(endpoint)
    except AgentError as cause:
        install = f"{host.install_command('docker.io')} and start it, or omit --runtime docker"
        return error(cause.message, cause.hint if shutil.which("dockerd") else install)
    return ok("Docker Engine responds")


def check_cgroup_driver(config: Config, host: Host) -> Iterator[Result]:
    has_systemd = is_dir(host.path("/run/systemd/system"))
    if config.cri is None and config.docker_endpoint is None:
        yield ok(f"knarr starts containerd with {'systemd' if has_systemd else 'cgroupfs'}")
    elif (driver := asyncio.run(query_cgroup_driver(config))) == "systemd" and not has_systemd:
        setting = "SystemdCgroup = false" if config.cri else "--exec-opt native.cgroupdriver=cgroupfs"
        yield error("the runtime uses the systemd driver, but systemd is not running", f"restart it with {setting}")
    else:
        yield ok(f"the runtime uses {driver}, and knarr follows it")


async def query_cgroup_driver(config: Config) -> str:
    """Ask the runtime for its cgroup driver. Raises OSError."""
    try:
        async with AsyncExitStack() as stack:
            if config.cri:
                client = CriRuntime(config.cri)
                stack.push_async_callback(client.close)
                return (await client.info()).cgroup_driver
            engine = Engine(config.docker or "")
            stack.push_async_callback(engine.close)
            return str((await engine.call("GET", "/info"))["CgroupDriver"])
    except RuntimeCallError as cause:
        raise OSError(str(cause)) from None


def check_tools(config: Config, host: Host) -> Iterator[Result]:
    needed = [("ip", "iproute2", fatal)]
    if config.cri is None:
        needed += [("bridge", "iproute2", error), ("iptables", "iptables", warning)]
    for name, package, severity in needed:
        yield check_requirement(severity, require_program, name, host.install_command(package))


def check_restic(config: Config, host: Host) -> Iterator[Result]:
    severity = error if config.volume_backup_dir else warning
    needed = "{}.{} or newer".format(*restic.VERSION_MIN)
    if (path := shutil.which("restic")) is None:
        install = host.install_command("restic")
        if host.family == "rhel":
            install = f"enable EPEL, then {install}"
        yield severity("restic is not installed; backups of volumes need it", install)
        return
    done = subprocess.run([path, "version"], capture_output=True, text=True, timeout=RESTIC_SECONDS_MAX, check=False)
    major, minor = version = restic.parse_version(done.stdout)
    if version >= restic.VERSION_MIN:
        yield ok(f"{path}, version {major}.{minor}")
        return
    found = f"has version {major}.{minor}" if any(version) else "does not print its version"
    fix = f"install restic {needed}; if the distribution has none, use a release from https://restic.net"
    yield severity(f"{path} {found}; backups of volumes need {needed}", fix)


def check_rsync(_config: Config, host: Host) -> Iterator[Result]:
    if path := shutil.which("rsync"):
        yield ok(path)
    else:
        text = "rsync is not installed; moving a volume or an entry of the bin to another node needs it"
        yield warning(text, host.install_command("rsync"))


def check_cni(config: Config, host: Host) -> Iterator[Result]:
    if config.cri is not None:
        return
    try:
        yield ok(f"plugins in {cni_bin_dir((config.cni_bin_dir,) if config.cni_bin_dir else AgentConfig.cni_bin_dirs)}")
    except AgentError as cause:
        install = host.install_command("containernetworking-plugins")
        yield fatal(cause.message, "correct --cni-bin-dir" if config.cni_bin_dir else install)


def check_nftables(config: Config, host: Host) -> Iterator[Result]:
    try:
        nft.Nft().close()
    except nft.NftError as cause:
        yield error(str(cause), host.install_command("libnftables1"))
        return
    try:
        nft.check_nftables_support()
    except nft.NftError as cause:
        yield error(
            f"nftables rejects the rules for Services: {str(cause).splitlines()[0]}",
            f"install nftables {nft.VERSION_MIN} or newer; if `nft --version` shows that: {host.modules_command()}",
        )
    else:
        yield ok("libnftables and the kernel accept the rules for Services")
        with closing(nft.Nft()) as tables:
            if "network-policy" not in config.disable and not port_guard.PortGuardTable(tables).is_supported():
                yield warning(port_guard.UNSUPPORTED, "for untrusted pods, use a kernel with CONFIG_NF_TABLES_BRIDGE")
