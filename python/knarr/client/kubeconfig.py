"""Reads kubeconfig files and in-pod credentials into one value, a `Connection`.

They are interpreted as by kubectl. The files in $KUBECONFIG are merged; if a name occurs twice, the first entry
counts. Relative file names are relative to the file that contains them. Exec plugins run when a token is needed.
HTTPS_PROXY and NO_PROXY apply if `proxy-url` is not set. The old `auth-provider` plugins, which kubectl no longer
supports, are refused with an error that names `auth-provider`.
"""

import base64
import binascii
import json
import os
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import urlsplit
lazy import socket
lazy from difflib import get_close_matches
lazy from ipaddress import ip_address, ip_network

from knarr.client.impersonation import Headers, with_impersonation
from knarr.client.kubeconfig_file import SECTIONS, read
from knarr.client.kubeconfig_file import ConfigError as ConfigError
from knarr.client.local_cluster import ADMIN_KUBECONFIG, access_hint, admin_kubeconfig
from knarr.kits.objects import Object
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import exists, is_file

IN_CLUSTER = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_EXEC_EXTENSION = "client.authentication.k8s.io/exec"


class NoContextError(ConfigError):
    """No context is selected, so nothing says where the server is."""


class NoKubeconfigError(NoContextError):
    """No kubeconfig was named, and the default one does not exist."""


@dataclass(frozen=True, slots=True)
class Connection:
    """How to connect to a server, and the credentials. Certificates and keys are PEM."""

    servers: tuple[str, ...]  # base URLs, tried in turn
    ca: bytes = b""  # empty for the system's CAs
    certificate: bytes = b""
    key: bytes = field(default=b"", repr=False)
    token: str = field(default="", repr=False)  # a bearer token
    token_file: str = ""  # overrides `token`, and is read again when it changes
    server_name: str = ""
    insecure: bool = False  # do not verify the server's certificate
    namespace: str = "default"
    basic: str = field(default="", repr=False)  # `user:password`
    exec: Object | None = field(default=None, repr=False)  # a credential plugin, in the core's format
    proxy: str = ""  # `http://HOST:PORT` or `socks5://HOST:PORT`
    files: tuple[str, str] | None = None  # the files of certificate and key, which are read again when they change
    headers: tuple[tuple[str, str], ...] = ()  # sent with every request
    ca_file: tuple[str, bytes] | None = field(default=None, repr=False, compare=False)
    """The path and first content of the CA's file. Each connection reads it again, unless `ca` was replaced."""

    def with_headers(self, **headers: str) -> Connection:
        """The same connection with additional headers; `_` in a name becomes `-`."""
        added = {name.replace("_", "-"): text for name, text in headers.items()}
        return replace(self, headers=(*(each for each in self.headers if each[0] not in added), *added.items()))

    def with_token(self, token: str) -> Connection:
        """The same servers with another token and without the client certificate."""
        return replace(self, certificate=b"", key=b"", token=token, token_file="", basic="", exec=None, files=None)

    def with_servers(self, *servers: str) -> Connection:
        return replace(self, servers=servers)


def load_kubeconfig(
    path: str | os.PathLike[str] | None = None, context: str = "", *, cluster: str = "", user: str = ""
) -> Connection:
    """Read a kubeconfig. path None: the files in $KUBECONFIG, else ~/.kube/config. cluster, user: entries to use
    instead of the context's. Raises ConfigError, OSError."""
    if path is not None:
        files = [Path(path)]
    else:
        named = [Path(name) for name in os.environ.get("KUBECONFIG", "").split(os.pathsep) if name]
        files = [file for file in named if exists(file)] or named or [Path.home() / ".kube" / "config"]
    where = os.pathsep.join(map(str, files))
    try:
        merged = _merge(files)
        return _build_connection(merged, _select_context(merged, context, cluster, user, where), where)
    except (KeyError, TypeError, AttributeError, binascii.Error) as error:
        raise ConfigError(f"{where}: not a usable kubeconfig: {error!r}") from error


def connect(
    path: str | os.PathLike[str] | None = None,
    context: str = "",
    *,
    cluster: str = "",
    user: str = "",
    local: bool = True,
) -> Connection:
    """Connect like kubectl: use the given kubeconfig, $KUBECONFIG, ~/.kube/config, or the ServiceAccount of the current
    pod. If there is none of those and `local` is set, use the cluster on this host. Raises ConfigError, OSError."""
    default = Path.home() / ".kube" / "config"
    is_named = bool(context or cluster or user)
    if path is None and not is_named and not os.environ.get("KUBECONFIG") and not os.path.lexists(default):
        if os.environ.get("KUBERNETES_SERVICE_HOST"):
            return in_cluster()
        if not local or not os.path.exists(path := admin_kubeconfig()):
            raise NoKubeconfigError(f"no kubeconfig: {default} does not exist; {access_hint()}")
    try:
        return load_kubeconfig(path, context, cluster=cluster, user=user)
    except PermissionError as error:
        if Path(error.filename).name != ADMIN_KUBECONFIG:
            raise
        raise ConfigError(f"{error.filename}: permission denied; use sudo, or a copy that you can read") from None
    except FileNotFoundError as error:
        # like an empty file, a missing one in $KUBECONFIG selects no context
        listed = Path(error.filename) in map(Path, os.environ.get("KUBECONFIG", "").split(os.pathsep))
        kind = NoContextError if listed and path is None and not is_named else ConfigError
        raise kind(f"{error.filename}: no such file; pass another kubeconfig or set KUBECONFIG") from None


def in_cluster(folder: Path = IN_CLUSTER) -> Connection:
    """The credentials of the current pod. Raises ConfigError outside of a pod."""
    host, port = os.environ.get("KUBERNETES_SERVICE_HOST", ""), os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    if not host or not exists(folder / "token"):
        raise ConfigError("not in a pod: KUBERNETES_SERVICE_HOST or the mounted token is missing")
    host = f"[{host}]" if ":" in host else host
    namespace, ca = folder / "namespace", (folder / "ca.crt").read_bytes()
    return Connection(
        (f"https://{host}:{port}",),
        ca=ca,
        ca_file=(str(folder / "ca.crt"), ca),
        token_file=str(folder / "token"),
        namespace=namespace.read_text().strip() if exists(namespace) else "default",
    )


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """`; did you mean 'x'?`, or "" if there is no similar word."""
    found = get_close_matches(word, list(known), 1)
    return f"; did you mean {found[0]!r}?" if found else ""


def _merge(files: list[Path]) -> Object:
    """Merge into one document; if a name occurs twice, the first entry counts. Each entry stores the folder of its file
    under the key `""`."""
    merged: Object = {"current-context": "", "contexts": {}, "clusters": {}, "users": {}}
    for file in files:
        document = read(file)
        merged["current-context"] = merged["current-context"] or document.get("current-context") or ""
        for section, singular in SECTIONS.items():
            for entry in document.get(section) or []:
                content = {**(entry.get(singular) or {}), "": file.parent}
                merged[section].setdefault(entry.get("name") or "", content)
    return merged


def _select_context(merged: Object, name: str, cluster: str, user: str, where: str) -> Object:
    name = name or merged["current-context"]
    if not name and not cluster:
        known = ", ".join(merged["contexts"]) or "none"
        # With a named user, do not raise NoContextError: --server would then go on without the kubeconfig, and so
        # ignore that user.
        kind = ConfigError if user else NoContextError
        raise kind(f"{where}: no current context; choose one of its contexts ({known})")
    chosen = _find_entry(merged, "contexts", name, where) if name else {}
    return chosen | {field: value for field, value in (("cluster", cluster), ("user", user)) if value}


def _build_connection(merged: Object, chosen: Object, where: str) -> Connection:
    cluster = _find_entry(merged, "clusters", chosen["cluster"], where)
    user: Object = _find_entry(merged, "users", chosen["user"], where) if chosen.get("user") else {"": Path()}
    if "auth-provider" in user:
        raise ConfigError(
            f"{where}: user {chosen['user']!r} needs 'auth-provider', which is not supported: "
            "get a kubeconfig with an exec plugin, as kubectl wants it since 1.26"
        )
    server = cluster["server"].rstrip("/")
    basic = f"{user['username']}:{user.get('password') or ''}" if user.get("username") else ""
    ca = _read_data_or_file(cluster, "certificate-authority")
    ca_file = cluster[""] / (cluster.get("certificate-authority") or "")
    is_ca_in_file = ca and not cluster.get("certificate-authority-data") and is_file(ca_file)
    token, token_file = _token_and_file(user)
    return Connection(
        servers=(server,),
        ca=ca,
        ca_file=(str(ca_file), ca) if is_ca_in_file else None,
        certificate=_read_data_or_file(user, "client-certificate"),
        key=_read_data_or_file(user, "client-key"),
        token=token,
        token_file=token_file,
        server_name=cluster.get("tls-server-name") or "",
        insecure=bool(cluster.get("insecure-skip-tls-verify")),
        namespace=chosen.get("namespace") or "default",
        basic=basic,
        exec=_exec_plugin_config(user, cluster, server) if user.get("exec") and not _has_credentials(user) else None,
        files=_client_certificate_files(user),
        proxy=cluster.get("proxy-url") or proxy_of_environment(server),
        headers=_impersonation_headers(user, f"{where}: user {chosen.get('user')!r}"),
    )


def _token_and_file(user: Object) -> tuple[str, str]:
    """The user's token, and the file from which the core renews it. A pipe can be read only once."""
    if not user.get("tokenFile"):
        return user.get("token") or "", ""
    file = user[""] / user["tokenFile"]
    if not os.access(file, os.R_OK):  # The first request reports this, unless a flag replaces the credentials.
        return user.get("token") or "", str(file)
    content = read_file(file)
    if is_file(file):
        return user.get("token") or "", str(file)
    return content.decode(errors="replace").strip(), ""


def renewable_files(certificate: str, key: str) -> tuple[str, str] | None:
    """The value of `Connection.files`: None if one of the two cannot be read again, such as a pipe."""
    return (certificate, key) if is_file(Path(certificate)) and is_file(Path(key)) else None


def _has_credentials(user: Object) -> bool:
    """Whether the user has static credentials, which win over an exec plugin, as in client-go."""
    has_pair = all(user.get(name) or user.get(f"{name}-data") for name in ("client-certificate", "client-key"))
    return has_pair or any(user.get(name) for name in ("token", "tokenFile", "username"))


def _impersonation_headers(user: Object, where: str) -> Headers:
    name, uid = user.get("as") or "", user.get("as-uid") or ""
    groups, extra = user.get("as-groups") or [], user.get("as-user-extra") or {}
    if not name and (uid or groups or extra):
        raise ConfigError(f"{where} has 'as-uid', 'as-groups' or 'as-user-extra', but no 'as'")
    for values in ([name, uid], groups, *extra.values()):
        if not isinstance(values, list) or not all(isinstance(value, str) for value in values):
            raise ConfigError(f"{where}: 'as' and 'as-uid' take a string; groups and extra values, a list of strings")
    return with_impersonation((), name, uid, groups, extra)


def _find_entry(merged: Object, section: str, name: str, where: str) -> Object:
    known: Object = merged[section]
    if name in known:
        found: Object = known[name]
        return found
    names = ", ".join(known)
    hint = did_you_mean(name, known) or (f"; it has {names}" if names else "")
    raise ConfigError(f"{where}: {section} has no {name!r}{hint}")


def _read_data_or_file(section: Object, field_name: str) -> bytes:
    """Decode the base64 in `<field_name>-data`, or else read the file that `<field_name>` names, as client-go does."""
    data = section.get(f"{field_name}-data")
    if data:
        return base64.b64decode(data, validate=True)
    name = section.get(field_name)
    return read_file(section[""] / name) if name else b""


def _client_certificate_files(user: Object) -> tuple[str, str] | None:
    names = [user.get(name) for name in ("client-certificate", "client-key")]
    if not all(names) or any(user.get(f"{name}-data") for name in ("client-certificate", "client-key")):
        return None
    certificate, key = (str(user[""] / name) for name in names if name)
    return renewable_files(certificate, key)


def _exec_plugin_config(user: Object, cluster: Object, server: str) -> Object:
    """An exec plugin, in the form that the core uses. Source: client-go `plugin/pkg/client/auth/exec`."""
    given = user["exec"]
    interactive = given.get("interactiveMode") != "Never" and os.isatty(0)
    spec: Object = {"interactive": interactive}
    if given.get("provideClusterInfo"):
        ca = _read_data_or_file(cluster, "certificate-authority")
        extensions = (each for each in cluster.get("extensions") or [] if each.get("name") == _EXEC_EXTENSION)
        about = {
            "server": server,
            "tls-server-name": cluster.get("tls-server-name"),
            "insecure-skip-tls-verify": cluster.get("insecure-skip-tls-verify"),
            "certificate-authority-data": base64.b64encode(ca).decode() if ca else None,
            "proxy-url": cluster.get("proxy-url"),
            "config": next((each.get("extension") for each in extensions), None),
        }
        spec["cluster"] = {key: value for key, value in about.items() if value}
    command = given["command"]
    if os.sep in command:
        command = str(user[""] / command)
    return {
        "command": command,
        "arguments": [str(each) for each in given.get("args") or []],
        "environment": [(each["name"], each["value"]) for each in given.get("env") or []],
        "info": json.dumps({"apiVersion": given["apiVersion"], "kind": "ExecCredential", "spec": spec}),
        "install_hint": given.get("installHint") or "",
        "interactive": interactive,
    }


def proxy_of_environment(server: str) -> str:
    """The proxy for a server, from HTTPS_PROXY, or HTTP_PROXY for plain HTTP.

    Returns "" if the server is on this machine, or if NO_PROXY lists the server's host, a parent domain, or `*`.
    """
    parts = urlsplit(server)
    names = ("HTTPS_PROXY", "https_proxy") if parts.scheme == "https" else ("HTTP_PROXY", "http_proxy")
    proxy = next((os.environ[name] for name in names if os.environ.get(name)), "")
    host = parts.hostname or ""
    if not proxy or _is_this_host(host):
        return ""
    for entry in (os.environ.get("NO_PROXY") or os.environ.get("no_proxy") or "").split(","):
        entry = entry.strip()
        if entry and (entry == "*" or host == entry.lstrip(".") or host.endswith(f".{entry.lstrip('.')}")):
            return ""
        if "/" in entry and _in_network(host, entry):
            return ""
    return proxy if "://" in proxy else f"http://{proxy}"


def _is_this_host(host: str) -> bool:
    """Whether `host` is one of this machine's addresses. Every client inside a cluster connects to such an address,
    to reach either the local server or the forwarder to the masters."""
    try:
        address = ip_address(host)
    except ValueError:
        return host == "localhost"
    try:
        with socket.socket(socket.AF_INET if address.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
            # With ip_nonlocal_bind, any address can be bound. So also connect, which fails for a foreign address
            # because it has no route. Connecting a datagram socket sends nothing.
            probe.connect(probe.getsockname())
    except OSError:
        return address.is_loopback
    return True


def _in_network(host: str, network: str) -> bool:
    try:
        return ip_address(host) in ip_network(network, strict=False)
    except ValueError:
        return False
