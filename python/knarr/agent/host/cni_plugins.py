"""The directory from which the runtime runs CNI plugins.

Installers of network add-ons write to /opt/cni/bin, and replace plugins of the same name. So if the node provides
/opt/cni/bin, it mounts its own directory there. That directory holds copies of the distribution's plugins.
"""

import json
import os
import shutil
from contextlib import suppress
from pathlib import Path

from knarr.kits.system.paths import write_atomic
from knarr.kits.system.presence import exists, is_dir, is_file

from ..config import AgentConfig
from ..errors import AgentError
from .paths import COPIES_FILE, cni_bin_dir

STANDARD_DIR = Path("/opt/cni/bin")


def directory(config: AgentConfig) -> str:
    """The directory with the CNI plugins: the node's own directory if `install` has copied them there, or else the
    directory where the host has them. Raises AgentError."""
    own = config.cni_dir / "bin"
    return str(own) if exists(own / COPIES_FILE) else cni_bin_dir(config.cni_bin_dirs)


def install(config: AgentConfig) -> None:
    """Copy the plugins if the node needs its own copies. Call this before the runtime starts. Raises AgentError."""
    own = config.cni_dir / "bin"
    own.mkdir(parents=True, exist_ok=True)
    is_searched = len(config.cni_bin_dirs) > 1
    can_run = not os.statvfs(own).f_flag & os.ST_NOEXEC
    if config.host_paths and is_searched and can_run and Path(cni_bin_dir(config.cni_bin_dirs)) != STANDARD_DIR:
        refresh(config)
    else:
        (own / COPIES_FILE).unlink(missing_ok=True)


def refresh(config: AgentConfig) -> None:
    """Copy the plugins that are missing or were upgraded.

    Plugins that an installer has written stay. Raises OSError.
    """
    own = config.cni_dir / "bin"
    sources: list[Path] = []
    own.mkdir(parents=True, exist_ok=True)
    with suppress(AgentError):  # The package is being upgraded or is gone, and the copies still work.
        sources += Path(cni_bin_dir(config.cni_bin_dirs)).iterdir()
    # If STANDARD_DIR already had files, our directory is not mounted over it. Then copy STANDARD_DIR's plugins too.
    if is_dir(STANDARD_DIR) and not STANDARD_DIR.samefile(own):
        sources += STANDARD_DIR.iterdir()
    try:
        recorded: dict[str, str] = json.loads((own / COPIES_FILE).read_bytes())
    except FileNotFoundError, ValueError:
        recorded = {}
    copies = dict(recorded)
    for name, source in {each.name: each for each in sources if is_file(each) and each.name[0] != "."}.items():
        wanted = _version(source)
        present = _version(own / name)
        if wanted and present in ("", copies.get(name), wanted):
            if present != wanted:
                _copy(source, own / name)
            copies[name] = wanted
    if copies != recorded:
        write_atomic(own / COPIES_FILE, json.dumps(copies).encode())


def _version(path: Path) -> str:
    """The file's size and time; "" if it is missing or empty."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return ""
    return f"{status.st_size} {int(status.st_mtime)}" if status.st_size else ""


def _copy(source: Path, target: Path) -> None:
    scratch = target.with_name(f".{target.name}.new")
    shutil.copy2(source, scratch)
    with scratch.open("rb") as file:
        os.fsync(file.fileno())
    scratch.replace(target)
