"""Provides the host directories that DaemonSets expect from a kubelet: logs, volumes, CNI.

    /var/log/pods             what containers write     (bind mount of the agent's folder)
    /var/log/containers       POD_NAMESPACE_CONTAINER-ID.log, links into /var/log/pods
    /var/lib/kubelet/pods     volumes by pod            (bind mount)
    /var/lib/kubelet/...      plugins, plugins_registry: CSI drivers and staged volumes; device-plugins, pod-resources
    /etc/cni/net.d, /opt/cni/bin    configuration and programs of the pod network (bind mounts)

Each path exists only once on a machine, so only the cluster in the default data directory provides these paths.
`knarr down` removes them. The directories of a kubelet or of another pod network are not touched.
"""

import asyncio
import contextlib
import logging
from collections.abc import Mapping
from itertools import chain
from pathlib import Path
from typing import Any

from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import descendants, exists, glob, is_dir, is_file, is_socket, is_symlink
from knarr.kits.tasks import report_failure, report_healthy

from ..config import AgentConfig
from ..runtime import Container
from . import cni_plugins, mounts
from .files import read_or_empty

log = logging.getLogger(__name__)

PODS, LINKS = Path("/var/log/pods"), Path("/var/log/containers")
KUBELET = Path("/var/lib/kubelet")
CNI_CONFIGURATIONS = Path("/etc/cni/net.d")
CNI_PLUGINS = Path("/opt/cni/bin")
MOUNT_POINTS = (PODS, KUBELET / "pods", CNI_CONFIGURATIONS, CNI_PLUGINS)
SOCKETS = ("device-plugins", "plugins", "plugins_registry", "pod-resources")
KUBELET_FILES = ("cpu_manager_state", "memory_manager_state", "kubeadm-flags.env", "pki/kubelet*", "pods/*/etc-hosts")
"""Only a kubelet has these files.

Any other file may be a user's or a DaemonSet's, such as a seccomp profile or a socket.
"""
OWNER_FILE = Path("/run/knarr-host-paths")
"""This file names the data directory that owns the host paths. A reboot removes it, like the mounts."""
FOREIGN_PATHS_FILE = Path("/run/knarr-host-paths.foreign")
"""This file lists the paths that other programs were using. They must not be unmounted or removed."""
SHARED_MARKER = Path("/run/knarr-host-paths.shared")
"""This file exists if the agent has bind-mounted KUBELET onto itself to make it a shared mount."""
NAME_BYTES_MAX = 255
CHECK_SECONDS = 30.0


def bind_mounts(config: AgentConfig) -> dict[Path, Path]:
    """Map each mount point to its source directory."""
    sources = {PODS: config.logs_dir, KUBELET / "pods": config.pods_dir}
    if config.own_network:
        sources[CNI_CONFIGURATIONS] = config.cni_dir / "net.d"
        sources[CNI_PLUGINS] = Path(cni_plugins.directory(config))
    return {target: folder for target, folder in sources.items() if target != folder}


def has_no_files(target: Path) -> bool:
    """Whether the folder has no files. Empty directories and dangling links, which a reboot leaves, do not count."""
    return not exists(target) or (is_dir(target) and all(is_dir(p) or not exists(p) for p in descendants(target)))


def is_owner(config: AgentConfig) -> bool:
    """Whether this data directory provides the host paths."""
    return exists(OWNER_FILE) and OWNER_FILE.read_text() == str(config.data_dir)


def root(config: AgentConfig) -> Path:
    """The directory with `pods`, `plugins` and `plugins_registry`, as CSI drivers know it."""
    with contextlib.suppress(OSError):
        if is_owner(config) and (KUBELET / "pods").samefile(config.pods_dir):
            return KUBELET
    return config.pods_dir.parent.resolve()


def make(config: AgentConfig) -> str:
    """Create or repair the host paths that no other program uses.

    Returns a message that names the paths that are not provided and gives the reason, or "".
    """
    if obstacle := _find_obstacle(config):
        log.warning("host paths left alone", extra={"reason": obstacle})
        return f"{KUBELET} and {PODS} are not provided to CSI drivers, device plugins and log collectors: {obstacle}"
    sources = bind_mounts(config)
    foreign = [target for target in MOUNT_POINTS if _is_foreign(target, sources.get(target))]
    write_atomic(FOREIGN_PATHS_FILE, "".join(f"{target}\n" for target in foreign).encode())
    write_atomic(OWNER_FILE, bytes(config.data_dir))
    LINKS.mkdir(parents=True, exist_ok=True)
    for name in SOCKETS:
        (KUBELET / name).mkdir(0o750, parents=True, exist_ok=True)
    if KUBELET / "pods" not in foreign:
        _make_shared(KUBELET.resolve())
    for target, folder in sources.items():
        if target in foreign:
            log.warning("host path left alone, it is somebody else's", extra={"path": target})
            continue
        folder.mkdir(parents=True, exist_ok=True)
        if not _is_same(target, folder):
            mounts.unmount_below(target)
            target.mkdir(parents=True, exist_ok=True)
            mounts.mount(str(folder), str(target), flags=mounts.MS_BIND | mounts.MS_REC)
        if target.parent == KUBELET:
            _make_shared(target.resolve())
            _make_peers(folder.resolve(), target)
    return "; ".join(
        f"{target} is not provided, because another program has a mount or logs there; remove those and restart knarr"
        for target in foreign
        if target in (PODS, KUBELET / "pods")
    )


async def report_lost_paths(config: AgentConfig) -> None:
    """Report host paths that were lost.

    A silent repair would not be enough, because running DaemonSets would keep the old directory.
    """
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        if lost := await asyncio.to_thread(find_lost_path, config):
            report_failure(f"{lost} was deleted or unmounted; restart knarr, then the pods that mount it")
        else:
            report_healthy()


def find_lost_path(config: AgentConfig) -> Path | None:
    """Return a host path that was deleted or unmounted after `make` provided it."""
    foreign = read_or_empty(FOREIGN_PATHS_FILE).splitlines()
    for target, source in bind_mounts(config).items():
        if str(target) not in foreign and not _is_same(target, source):
            return target
    return next((path for path in (KUBELET / "plugins", KUBELET / "plugins_registry") if not is_dir(path)), None)


def _find_obstacle(config: AgentConfig) -> str:
    """Say why this node cannot take the host paths, and how to change that; "" if it can."""
    if is_owner(config) or _is_same(KUBELET / "pods", config.pods_dir):
        return ""
    if owner := read_or_empty(OWNER_FILE):
        return f"the node in {owner} has them; run `knarr down` for that node, then restart this one"
    files = (path for pattern in KUBELET_FILES for path in glob(KUBELET, pattern) if is_file(path))
    links = (path for path in glob(LINKS, "*_*_*.log") if exists(path) and path.resolve().is_relative_to(PODS))
    if mark := next(chain(files, links), None):
        return f"{mark} belongs to a kubelet; if that no longer runs, move its files away and restart knarr"
    if socket := next(glob(config.pods_dir.parent, "plugins_registry/*.sock"), None):
        return f"a driver uses {socket}; install it for {KUBELET} instead, remove that socket and restart knarr"
    return ""


def _is_same(target: Path, source: Path) -> bool:
    return exists(target) and exists(source) and target.samefile(source)


def _is_foreign(target: Path, source: Path | None) -> bool:
    """Whether a mount at the target would hide something that another program needs."""
    if source is not None and _is_same(target, source):
        return False
    if mounts.mount_points(target):
        return not exists(FOREIGN_PATHS_FILE) or str(target) in FOREIGN_PATHS_FILE.read_text().splitlines()
    if target == PODS:
        return any(glob(target, "*_*_*/*/*.log"))
    return target.parent != KUBELET and not has_no_files(target)


def _make_peers(source: Path, target: Path) -> None:
    """Make the volumes that the agent mounts below `source` appear below its shared bind mount `target`.

    A private mount cannot join a peer group, so `target` is mounted over `source`. Before that, the volumes of running
    pods are moved to `target`.
    """
    if mounts.is_shared(source):
        return
    while points := [Path(each) for each in mounts.mount_points(source) if each != str(source)]:
        outermost = min(points)
        copy = target / outermost.relative_to(source)
        if mounts.is_mount_point(copy):
            mounts.mount("none", str(outermost), flags=mounts.MS_PRIVATE | mounts.MS_REC)
            mounts.unmount(str(outermost))
        else:
            mounts.mount(str(outermost), str(copy), flags=mounts.MS_MOVE)
    mounts.mount(str(target), str(source), flags=mounts.MS_BIND | mounts.MS_REC)


def _make_shared(target: Path) -> None:
    """Make the mount shared, so that CSI drivers can mount from their containers. Mounts are shared by default only on
    hosts with systemd."""
    if mounts.is_shared(target):
        return
    if not mounts.is_mounted(target):
        SHARED_MARKER.touch()
        mounts.mount(str(target), str(target), flags=mounts.MS_BIND | mounts.MS_REC)
    mounts.mount("none", str(target), flags=mounts.MS_SHARED)


def remove(config: AgentConfig) -> None:
    """Remove what `make` created for this data directory."""
    if not is_owner(config):
        return
    foreign = FOREIGN_PATHS_FILE.read_text().splitlines() if exists(FOREIGN_PATHS_FILE) else []
    if exists(SHARED_MARKER) and mounts.is_mounted(KUBELET.resolve()):
        mounts.unmount(str(KUBELET.resolve()))
    SHARED_MARKER.unlink(missing_ok=True)
    # Try all mount points, because the configuration may have changed.
    for target in (target for target in MOUNT_POINTS if str(target) not in foreign):
        if str(target.resolve()) in mounts.mount_points(target):
            mounts.unmount_below(target)
        with contextlib.suppress(OSError):  # The directory is missing, or another program has files in it.
            target.rmdir()
    for link in glob(LINKS, "*.log") if is_dir(LINKS) else ():
        if is_symlink(link) and not exists(link):  # Our links dangle once the mount is gone.
            link.unlink()
    for socket in (KUBELET / name / "kubelet.sock" for name in SOCKETS):
        if is_socket(socket):
            socket.unlink()
    parents = KUBELET, CNI_CONFIGURATIONS.parent, CNI_PLUGINS.parent
    for folder in (LINKS, *(KUBELET / name for name in SOCKETS), *parents):
        with contextlib.suppress(OSError):
            folder.rmdir()
    OWNER_FILE.unlink()
    FOREIGN_PATHS_FILE.unlink(missing_ok=True)


def log_link(pod: Mapping[str, Any], container: Container) -> tuple[str, str]:
    """Return the name and the target of a container's link in /var/log/containers."""
    metadata = pod["metadata"]
    name = metadata["name"]
    namespace = metadata["namespace"]
    folder = PODS / f"{namespace}_{name}_{metadata['uid']}" / container.name
    stem = f"{name}_{namespace}_{container.name}-{container.id}"[: NAME_BYTES_MAX - len(".log")]
    return f"{stem}.log", str(folder / f"{container.attempt}.log")


def sync_log_links(links: Mapping[str, str]) -> None:
    """Create missing links, and remove the links of containers that no longer exist. Other programs' files stay."""
    LINKS.mkdir(exist_ok=True)
    existing = {path.name for path in LINKS.iterdir()}
    directories = {Path(target).parent for target in links.values()}
    for path in (LINKS / name for name in existing - links.keys()):
        if is_symlink(path) and (not exists(path) or path.readlink().parent in directories):
            path.unlink(missing_ok=True)
    for name in links.keys() - existing:
        (LINKS / name).symlink_to(links[name])
