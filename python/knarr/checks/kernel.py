"""Checks of the kernel: modules, sysctls, cgroups and the machine's size."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator

from knarr.checks.host import Host
from knarr.checks.result import Result, error, ok, warning
from knarr.cluster.config import Config
from knarr.kits.system.presence import exists
from knarr.kits.text.quantity import resource_amount
from knarr.network.linux.kernel import BRIDGE_FILTER, MODULES, SYSCTLS, sysctl_path
from knarr.settings import node_settings

CGROUP_ROOT = "/sys/fs/cgroup"
CONTROLLERS = ("cpu", "memory", "pids")
NESTING_SECONDS_MAX = 60.0
NESTING_HINT = (
    "on its host, run `pct set ID --features nesting=1,keyctl=1` (Proxmox) or"
    " `incus config set NAME security.nesting=true` (with LXD: `lxc`), and restart it"
)


def check_system(config: Config, host: Host) -> Iterator[Result]:
    name, page_bytes = host.os_release("PRETTY_NAME") or "Linux", os.sysconf("SC_PAGE_SIZE")
    yield ok(f"{name}, kernel {host.kernel}, {os.uname().machine}, page size {page_bytes >> 10} KiB")
    reserved = node_settings.parse_reserved(config.system_reserved)
    for resource, capacity in (("cpu", os.cpu_count() or 1), ("memory", page_bytes * os.sysconf("SC_PHYS_PAGES"))):
        if resource_amount(reserved, resource) > capacity:
            yield error(f"--system-reserved {resource}={reserved[resource]} is more than this host has", "reserve less")


def check_nesting(_config: Config, host: Host) -> Iterator[Result]:
    """In an unprivileged container, try to create temporary PID and mount namespaces, as the runtime must do."""
    if not host.is_unprivileged_container:
        return
    command = ["unshare", "--pid", "--fork", "--mount-proc", "true"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=NESTING_SECONDS_MAX, check=False)
    if done.returncode:
        why = done.stderr.strip().partition("\n")[0]
        yield warning(f"this unprivileged container may not run containers: {why}", NESTING_HINT)
    else:
        yield ok("this unprivileged container may run containers")


def check_modules(config: Config, host: Host) -> Iterator[Result]:
    loadable, built_in = (module_names(host, file) for file in ("modules.dep", "modules.builtin"))
    present = built_in | {name for name in MODULES if exists(host.path(f"/sys/module/{name}"))}
    if exists(host.path(sysctl_path(BRIDGE_FILTER))):
        present.add("br_netfilter")
    if host.is_unprivileged_container:  # Such a container cannot load modules, even if it has their files.
        fix = "on this container's host, run `modprobe br_netfilter`, and add that name to /etc/modules"
        unloaded = error("br_netfilter is not loaded, and an unprivileged container cannot load it", fix)
        yield ok("br_netfilter is loaded") if "br_netfilter" in present else unloaded
        return
    # The kernel's lists of modules may be missing, as in a container. Built-in modules would then look absent, so
    # check only br_netfilter in that case.
    missing = [name for name in (MODULES if loadable else ["br_netfilter"]) if name not in present | loadable]
    for name in missing:
        optional = config.cri is not None or (name == "vxlan" and config.pod_routing != "vxlan")
        fix = host.modules_command() + ("" if loadable else f"; in a container, run `modprobe {name}` on its host")
        yield (warning if optional else error)(
            f"kernel module {name} is missing; it is needed for {MODULES[name]}", fix
        )
    if "br_netfilter" in missing:
        return
    if "br_netfilter" in present:
        yield ok("br_netfilter is loaded")
    elif host.read("/proc/sys/kernel/modules_disabled") == "1":
        yield error(
            "br_netfilter is not loaded, and the kernel loads no more modules",
            "echo br_netfilter > /etc/modules-load.d/br_netfilter.conf, then reboot",
        )
    elif shutil.which("modprobe") is None:
        yield error("br_netfilter is not loaded, and modprobe is not installed", host.install_command("kmod"))
    else:
        yield ok("knarr will load br_netfilter")


def module_names(host: Host, file: str) -> set[str]:
    return set(re.findall(r"^[^:\n]*/([\w-]+)\.ko", host.read(f"/lib/modules/{host.kernel}/{file}"), re.M))


def check_sysctls(_config: Config, host: Host) -> Iterator[Result]:
    for name, value in SYSCTLS.items():
        current = host.read(sysctl_path(name))
        if current == value:
            yield ok(f"{name} is {value}")
        elif current and host.is_read_only(sysctl_path(name)):
            yield error(
                f"{name} is {current}, and knarr may not change that",
                f"mount -o remount,rw /proc/sys, or start this container with --sysctl {name}={value}",
            )
        else:
            yield ok(f"knarr will set {name} to {value}")


def check_cgroups(config: Config, host: Host) -> Iterator[Result]:
    root = host.path(CGROUP_ROOT)
    unified = exists(root / "cgroup.controllers")
    if unified:
        present = host.read(f"{CGROUP_ROOT}/cgroup.controllers").split()
    else:
        present = [name for name in CONTROLLERS if exists(root / name / "cgroup.procs")]
        if not present:
            fix = f"mount -t cgroup2 none {CGROUP_ROOT}; `ip netns exec` hides them, so use `nsenter --net` instead"
            yield error(f"no cgroups are mounted at {CGROUP_ROOT}", fix)
            return
    hierarchy = CGROUP_ROOT if unified else f"{CGROUP_ROOT}/{present[0]}"
    if host.is_read_only(hierarchy):
        yield error(f"{hierarchy} is read-only", f"mount -o remount,rw {hierarchy}")
    missing = [name for name in CONTROLLERS if name not in present]
    for name in missing:
        severity = warning if name == "pids" and config.pod_max_pids <= 0 else error
        yield severity(
            f"the {name} cgroup controller is off, so pods get no such limits", cgroup_controller_hint(host, name)
        )
    if not missing:
        yield ok(f"cgroup v{2 if unified else 1} with {', '.join(CONTROLLERS)}")


def cgroup_controller_hint(host: Host, name: str) -> str:
    for file in ("/boot/firmware/cmdline.txt", "/boot/cmdline.txt"):  # Raspberry Pi
        if exists(host.path(file)):
            return f"sed -i '1s/$/ cgroup_enable={name}/' {file}, then reboot"
    return f"boot with cgroup_enable={name} and without cgroup_disable={name}; in a container, delegate the controller"
