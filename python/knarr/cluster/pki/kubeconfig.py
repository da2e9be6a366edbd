"""Kubeconfigs: for the roles of this host, for its administrator, and for use elsewhere."""

import base64
from pathlib import Path

from knarr.cluster.api.masters import known_addresses
from knarr.cluster.config import Config, bracket_ipv6, write_private
from knarr.cluster.refusal import Refusal
from knarr.kits.system.presence import exists, is_file
from knarr.kits.text.printing import echo
lazy from knarr.cluster.settings import exported_kubeconfig


def write_all(config: Config) -> None:
    """Update all kubeconfigs of this host. Raises Refusal, OSError."""
    # The agent and the proxy connect through this host's forwarder, so that they survive the loss of any master.
    for role in ("agent", "proxy"):
        write_role_kubeconfig(config, role, forwarder_lines(config))
    if not config.master:
        return
    write_role_kubeconfig(config, "controllers", f"server: {config.server_url}")
    write_admin(config)
    if config.kubeconfig:
        write_exported(config, Path(config.kubeconfig))


def write_exported(config: Config, path: Path) -> None:
    """Update knarr's entries in the file that the setting `kubeconfig` names.

    If the user has put an unrelated file there, this only warns, and the host still starts.
    """
    present = path.read_bytes() if is_file(path) else b""
    content = exported_kubeconfig.updated(present, render_standalone(config, f"server: {config.external_url}"))
    if content is None:
        echo(f"warning: {path} is not updated, because knarr did not write it; move it away", err=True)
        return
    if copy := exported_kubeconfig.copy_path(path, present, content):
        write_text(copy, present)
        echo(f"warning: {path} was for another knarr cluster; its earlier content is in {copy}", err=True)
    write_text(path, content)


def write_admin(config: Config) -> None:
    """Write the administrator's kubeconfig on this host.

    The kubeconfig points to the master if there is only one, and otherwise to this host's forwarder. It never uses the
    virtual address, because that address may have no holder just when the administrator needs the API.
    """
    several = len(known_addresses(config)) > 1
    server = forwarder_lines(config) if several else f"server: {config.server_url}"
    write_standalone_kubeconfig(config, config.paths.admin_kubeconfig, server)


def forwarder_lines(config: Config) -> str:
    """The `cluster` lines for a connection through this host's forwarder. All masters have 127.0.0.1 and localhost in
    their certificates."""
    server = f"server: https://{bracket_ipv6(config.forwarder_host)}:{config.forwarder_port}"
    return server if config.forwarder_host == "127.0.0.1" else f"{server}\n    tls-server-name: localhost"


def write_role_kubeconfig(config: Config, role: str, server: str) -> None:
    """Write a role's kubeconfig. It refers to the certificate files, so that renewals take effect."""
    files = f"client-certificate: pki/{role}.crt\n    client-key: pki/{role}.key"
    write_text(config.paths.kubeconfig(role), render(server, "certificate-authority: pki/ca.crt", role, files))


def write_standalone_kubeconfig(config: Config, path: Path, server: str) -> None:
    """Write the administrator's kubeconfig with embedded certificates, so that it can be copied to other hosts."""
    write_text(path, render_standalone(config, server))


def render_standalone(config: Config, server: str) -> bytes:
    def embedded(name: str) -> str:
        return base64.b64encode((config.paths.pki / name).read_bytes()).decode()

    authority = f"certificate-authority-data: {embedded('ca.crt')}"
    credentials = f"client-certificate-data: {embedded('admin.crt')}\n    client-key-data: {embedded('admin.key')}"
    return render(server, authority, "kubernetes-admin", credentials)


def render(server: str, authority: str, user: str, credentials: str) -> bytes:
    return f"""apiVersion: v1
kind: Config
clusters:
- name: knarr
  cluster:
    {server}
    {authority}
users:
- name: {user}
  user:
    {credentials}
contexts:
- name: knarr
  context:
    cluster: knarr
    user: {user}
current-context: knarr
""".encode()


def write_text(path: Path, content: bytes) -> None:
    try:
        if not exists(path) or path.read_bytes() != content:
            write_private(path, content)
    except OSError as cause:
        raise Refusal(f"{path} cannot be written: {cause.strerror}", "name another file with --kubeconfig") from None
