"""The last lines of `knarr up`: how to reach the new cluster, and what to do next."""

import os
import shlex
from collections.abc import Iterator
from pathlib import Path

from knarr.client.kubeconfig import ConfigError, load_kubeconfig
from knarr.cluster.config import Config, is_primary
from knarr.kits.system.presence import exists


def next_steps(config: Config) -> Iterator[str]:
    if not config.master:
        yield "Next, on a master: knarr get nodes"
        return
    user = os.environ.get("SUDO_USER", "") if os.geteuid() == 0 else ""
    own = _kubeconfig_warning(config, os.environ.get("KUBECONFIG", ""), "~")
    callers = _kubeconfig_warning(config, "", f"~{user}") if user else ""
    yield from filter(None, dict.fromkeys((own, callers)))
    is_unused = config.volume_backup_dir and not exists(config.paths.volume_backup_target)
    if is_unused and not config.volume_backup_password_file:
        yield "\nSave the password of the volumes' backups away from this cluster: see `knarr volume password --help`."
    file = shlex.quote(config.admin_kubeconfig)
    is_found = is_primary(config) and not own
    yield f"\nTo use this cluster with {'' if is_found else 'knarr, '}kubectl or Helm{', as root' if user else ''}:"
    yield f"  export KUBECONFIG={file}"
    knarr = "sudo knarr" if user and is_found else "knarr"
    yield "Next, run an application:"
    yield f"  {knarr} create deployment web --image=nginx"
    yield f"  {knarr} get pods"


def _kubeconfig_warning(config: Config, variable: str, home: str) -> str:
    """A warning if the user's kubeconfig ($KUBECONFIG, or else the file in `home`) is not for this cluster."""
    name = f"KUBECONFIG={variable}" if variable else os.path.expanduser(f"{home}/.kube/config")
    if not variable and not os.path.isfile(name):
        return ""
    try:
        selected = load_kubeconfig(None if variable else Path(name))
    except ConfigError, OSError:
        return f"warning: {name} selects no usable cluster, so commands that read it do not reach this one"
    # Compare CAs, not addresses: a cluster has many addresses, and an earlier cluster may have had the same one.
    ours, theirs = (config.paths.pki / "ca.crt").read_bytes().strip(), selected.ca.strip()
    is_ours = (
        (theirs in ours or ours in theirs)
        if theirs
        else selected.servers[0] in (config.server_url, config.external_url)
    )
    if is_ours:
        return ""
    return f"warning: {name} names another cluster, {selected.servers[0]}; `knarr get`, `apply` and kubectl go there"
