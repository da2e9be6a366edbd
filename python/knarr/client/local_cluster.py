"""Where the cluster on this host keeps its kubeconfig, for users who have none of their own."""

import os
from pathlib import Path
from typing import Final

from knarr.client.kubeconfig_file import ConfigError
from knarr.kits.system.bounded_read import read_file
lazy from knarr.files.own_files import FileError, syntax_trees

ROOT_DATA_DIR: Final = "/var/lib/knarr"
HOST_CONFIG: Final = "/etc/knarr/config.yaml"
ADMIN_KUBECONFIG: Final = "admin.conf"


def default_data_dir() -> str:
    """`/var/lib/knarr` for root, the XDG state folder for other users."""
    if os.geteuid() == 0:
        return ROOT_DATA_DIR
    base = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return os.path.join(base, "knarr")


def admin_kubeconfig() -> Path:
    """The kubeconfig of this user's cluster on this host. It may not exist. Raises ConfigError."""
    if os.geteuid() != 0 or not os.path.isfile(HOST_CONFIG):
        return Path(default_data_dir(), ADMIN_KUBECONFIG)
    try:
        entries = [entry for root in syntax_trees(read_file(HOST_CONFIG)) for entry in root.entries]
    except FileError as error:
        raise ConfigError(f"{HOST_CONFIG}, {error}") from None
    directory = next((value.text.strip() for key, value in entries if key.text == "data-dir"), ROOT_DATA_DIR)
    return Path(HOST_CONFIG).parent / os.path.expanduser(directory) / ADMIN_KUBECONFIG


def belongs_to_root() -> bool:
    """Whether this host seems to have a cluster that this user can reach only with sudo."""
    return os.geteuid() != 0 and any(map(os.path.exists, (ROOT_DATA_DIR, HOST_CONFIG)))


def access_hint() -> str:
    """What a user without a kubeconfig can do."""
    copy = f"set KUBECONFIG to a copy of a master's {ROOT_DATA_DIR}/{ADMIN_KUBECONFIG}"
    if belongs_to_root():
        return f"the cluster on this host belongs to root: use sudo, or {copy}"
    return f"{copy}, or start a cluster with `sudo knarr up`"
