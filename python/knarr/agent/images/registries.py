"""Reads `registries.yaml` in a node's data directory. The file sets the mirrors, certificates and login of registries.

    registry.example.com:5000:
      ca: /etc/ssl/registry.crt        a file with the CA's certificates
      cert: /etc/ssl/node.crt          a client certificate
      key: /etc/ssl/node.key           and its key
      insecure_skip_verify: false      whether to accept any certificate of the registry
      username: reader                 used by pods that have no imagePullSecrets for this registry
      password: secret
    docker.io:
      mirrors: [https://registry.example.com:5000]     asked first, in this order

The file may also be in k3s' format (k3s_registries.py).

The file is read again when it changes, or when a file named in it changes. containerd gets one `hosts.toml` for each
registry (containerd's docs/hosts.md). For Docker, `DockerRuntime` asks the mirrors, and the certificates are copied to
where Docker looks for them.
"""

import contextlib
import json
import logging
import re
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from knarr.files.own_files import FileError, LocatedFields, ValueBuilder, syntax_trees
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.paths import short_id, write_atomic
from knarr.kits.system.presence import exists, glob
from knarr.kits.text.image_references import server_url

from ..config import AgentConfig
from ..errors import AgentError
from ..host.files import stamp
from . import k3s_registries
from .registry_entry import OTHERS, Registry, client_certificate_error, entry_of, path_error
from .rewrites import rewrite_path

log = logging.getLogger(__name__)

FILE = "registries.yaml"
DOCKER_CERTIFICATES = Path("/etc/docker/certs.d")
DOCKER_FILES = {"ca": "knarr.crt", "key": "knarr.key", "cert": "knarr.cert"}
"""In the folder of a registry, Docker trusts each `*.crt`, and presents each `*.cert` with its `*.key`."""
FIELDS: dict[str, Any] = {
    "ca": str,
    "cert": str,
    "key": str,
    "insecure_skip_verify": bool,
    "username": str,
    "password": str,
    "mirrors": list,
}
OTHERS_MAX = 256
"""The most registries without an entry for which containerd keeps the settings of `*`."""
_TYPE_HINTS = {str: "put the text in quotes", bool: "write true or false, without quotes", list: "write a list"}


def read(path: Path) -> dict[str, Registry]:
    """Read the registries by name, or return {} if the file is missing. Raises AgentError at the first mistake."""
    if not exists(path):
        return {}
    hint = "docs/guides/images.md describes it"
    warnings: list[FileError] = []  # These mistakes only cause warnings, because earlier releases accept them.
    try:
        found = _parse_registries(read_file(path), lambda line, problem: warnings.append(FileError(line, problem)))
    except OSError as error:
        raise AgentError(f"{path} cannot be read: {error}", hint) from None
    except FileError as error:
        raise AgentError(f"{path}, {error}", hint) from None
    for warning in warnings:
        log.warning("a part of a file has no effect", extra={"path": path, "reason": warning})
    return found


def _parse_registries(data: bytes, warn: Callable[[int, str], None]) -> dict[str, Registry]:
    roots = syntax_trees(data)
    builder = ValueBuilder(
        on_duplicate=lambda key, line: warn(line, f"{key} occurs twice, and only the last one counts")
    )
    document = (builder.build(roots[0]) if roots else None) or LocatedFields()
    if not isinstance(document, LocatedFields):
        raise FileError(roots[0].line, "the file must map the names of registries to their settings")
    if len(roots) > 1:
        warn(roots[1].line, "only the first YAML document counts")
    if _has_k3s_format(document):
        return k3s_registries.parse(roots[0], warn)
    for name, fields in document.items():
        line = document.lines[name]
        if not isinstance(fields, LocatedFields):
            raise FileError(line, f"{name}: has no fields")
        for field, value in fields.items():
            if problem := _field_error(field, value):
                raise FileError(fields.lines[field], f"{name}: {problem}")
        if problem := client_certificate_error(fields.get("cert", ""), fields.get("key", "")):
            raise FileError(fields.lines.get("cert", line), f"{name}: {problem}")
        if fields.get("ca") and fields.get("insecure_skip_verify"):
            warn(line, f"{name}: ca is not used together with insecure_skip_verify")
        if "/" in name and "://" not in name:
            warn(line, f"{name} matches no registry; write the host without a path")
        if "://" in name:
            warn(line, f"{name} matches no registry; write the host without a scheme")
        if name == OTHERS:
            warn(line, f"{name} matches no registry; it is a wildcard only in k3s' format")
        if fields.get("password") and not fields.get("username"):
            warn(line, f"{name}: a password needs a username")
    document.pop(OTHERS, None)
    return {name: Registry(**{**each, "mirrors": tuple(each.get("mirrors", ()))}) for name, each in document.items()}


def _has_k3s_format(document: LocatedFields) -> bool:
    """Whether a file has k3s's format.

    A section's name alone does not decide that, because a host in knarr's format may be called `mirrors` too. Such a
    host is recognized by having only knarr's fields.
    """
    sections = [value for name, value in document.items() if name in k3s_registries.SECTIONS]
    return any(not isinstance(each, dict) or each.keys() - FIELDS.keys() for each in sections)


def _field_error(field: str, value: Any) -> str:
    if field not in FIELDS:
        return f"unknown field {field}; the fields are {', '.join(FIELDS)}"
    if not isinstance(value, FIELDS[field]):
        return f"{field} has the wrong type: {_TYPE_HINTS[FIELDS[field]]}"
    for mirror in value if field == "mirrors" else ():
        if _scheme(str(mirror)) not in ("http", "https"):
            return f"mirror {mirror} is not a URL such as https://HOST:PORT"
    return path_error(field, value, may_be_relative=field == "ca") if field in DOCKER_FILES and value else ""


def unsupported(known: Mapping[str, Registry], runtime: str) -> str:
    """Name a setting that the runtime cannot obey, or return "". runtime: "containerd" for knarr's own, "docker", or
    "cri" for any other."""
    for name, each in known.items():
        if runtime == "docker" and each.insecure_skip_verify:
            cure = "remove it, add the registry to insecure-registries in /etc/docker/daemon.json, and restart Docker"
            return f"{FILE}: {name}: insecure_skip_verify has no effect with Docker; {cure}"
        if runtime == "cri" and (each.cert or each.insecure_skip_verify):
            field = "cert" if each.cert else "insecure_skip_verify"
            return f"{FILE}: {name}: {field} has no effect with --cri; move it to that runtime's own configuration"
        if each.is_k3s and (problem := _unsupported_k3s_setting(name, each, runtime)):
            return f"{FILE}: {name}: {problem}"
    return ""


def _unsupported_k3s_setting(name: str, registry: Registry, runtime: str) -> str:
    if runtime == "cri" and (registry.mirrors or registry.ca):
        field = "endpoint" if registry.mirrors else "ca_file"
        return f"{field} has no effect with --cri; move it to that runtime's own configuration"
    if runtime == "docker" and name == OTHERS and registry.files:
        return "tls has no effect with Docker; put it under the name of each registry"
    if runtime == "docker" and (odd := [each for each in registry.mirrors if not _docker_can_use(each, registry)]):
        return f"endpoint {odd[0]} has no effect with Docker, which needs a path that begins with /v2/"
    return ""


def _docker_can_use(mirror: str, registry: Registry) -> bool:
    path = urlsplit(mirror).path
    return not registry.is_k3s or not path or path.startswith("/v2/")


def _scheme(url: str) -> str:
    try:
        return urlsplit(url).scheme
    except ValueError:  # such as `https://[::1`
        return ""


def hosts_toml(name: str, known: Mapping[str, Registry]) -> str:
    """Render containerd's hosts.toml for a registry.

    If there are no mirrors, the file lists the registry itself, because containerd 1.6 refuses a file without hosts.
    The file contains no logins, because containerd also sends one host's headers to other hosts.
    """
    registry, server = entry_of(name, known), server_url(name)
    # Set `server` only if there are TLS settings. Without `server`, containerd keeps its defaults, such as plain HTTP
    # for localhost.
    lines = [f"server = {json.dumps(server)}", *tls] if (tls := _tls_lines(registry)) else []
    mirrors = _direct_mirrors(registry) or (server,)
    endpoints = {root: each for each in mirrors for root in ([each] if registry.is_k3s else _api_roots(each))}
    for root, mirror in endpoints.items():
        own = registry if mirror == server else entry_of(urlsplit(mirror).netloc, known)
        lines += [f"[host.{json.dumps(root)}]", *(f"  {line}" for line in _host_lines(root, own))]
    return "\n".join(lines) + "\n"


def _alias_toml(mirror: str, known: Mapping[str, Registry]) -> str:
    """containerd's configuration of the made-up registry that stands for one mirror."""
    lines = _host_lines(mirror, entry_of(urlsplit(mirror).netloc, known))
    return "\n".join([f"server = {json.dumps(mirror)}", *lines, f"[host.{json.dumps(mirror)}]", *lines]) + "\n"


def _alias_of(mirror: str) -> str:
    return f"mirror-{short_id(mirror)}.invalid"


def _host_lines(root: str, registry: Registry) -> list[str]:
    exact = ["override_path = true"] if urlsplit(root).path else []  # otherwise containerd appends /v2 to the path
    return ['capabilities = ["pull", "resolve"]', *exact, *_tls_lines(registry)]


def _direct_mirrors(registry: Registry) -> tuple[str, ...]:
    """The mirrors that containerd contacts directly. containerd cannot rewrite repository names, so mirrors with
    rewrite rules are reached through aliases instead."""
    return () if registry.rewrites else registry.mirrors


def _tls_lines(registry: Registry) -> list[str]:
    client = [[registry.cert, registry.key]] if registry.cert else None
    settings = {"ca": registry.ca, "client": client, "skip_verify": registry.insecure_skip_verify}
    return [f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in settings.items() if value]


def _mirrors_with_logins(name: str, known: Mapping[str, Registry]) -> list[str]:
    hosts = dict.fromkeys(urlsplit(mirror).netloc for mirror in _direct_mirrors(entry_of(name, known)))
    return [host for host in hosts if host != name and entry_of(host, known).login]


def _api_roots(mirror: str) -> list[str]:
    """Return a mirror's possible API URLs. The path in a mirror's URL can be a repository prefix (Harbor), or the path
    where a reverse proxy serves the whole registry."""
    url, prefix = urlsplit(mirror), _repository_prefix(mirror)
    origin = f"{url.scheme}://{url.netloc}"
    return [f"{origin}/v2{prefix}", f"{origin}{prefix.removesuffix('/v2')}/v2"] if prefix else [origin]


def _repository_prefix(mirror: str) -> str:
    """`/cache` for both `https://HOST/cache/` and `https://HOST/v2/cache`; "" for a mirror without a path."""
    return re.sub(r"^/v2(?=/|$)", "", urlsplit(mirror).path).rstrip("/")


class Registries:
    """The current contents of a node's registries.yaml.

    hosts_dir: where containerd reads its files, or None.
    docker: whether Docker pulls the images.
    """

    def __init__(self, path: Path, hosts_dir: Path | None = None, docker: bool = False) -> None:
        self._path, self._hosts_dir, self._docker = path, hosts_dir, docker
        self._stamps: dict[Path, str] = {}
        self._loading = threading.Lock()
        self._registries: dict[str, Registry] = {}
        self._others: list[str] = []  # the registries of the latest pulls

    @staticmethod
    def of(config: AgentConfig) -> Registries:
        """Return the registries of a node. An external CRI runtime has its own configuration."""
        own = config.runtime == "cri" and not config.cri_endpoint
        hosts_dir = config.data_dir / "agent" / "containerd" / "certs.d" if own else None
        return Registries(config.data_dir / FILE, hosts_dir, config.runtime == "docker")

    def load(self, registry: str = "") -> None:
        """Read the file if it has changed, and write what the runtime needs. Raises AgentError.

        registry: the registry of the next pull. Not every containerd version supports a default entry, so each registry
        gets its own copy of the entry `*`.
        """
        with self._loading:
            if registry not in self._others and k3s_registries.HOST.fullmatch(registry):
                self._others = [*self._others, registry][-OTHERS_MAX:]
                if OTHERS in self._registries and self._hosts_dir is not None:
                    self._stamps = {}
                    self._write_runtime_files()  # Write now, because `read` below raises if the file has a mistake.
            if self._stamps and all(stamp(path) == known for path, known in self._stamps.items()):
                return
            stamps = {self._path: stamp(self._path)}
            self._registries = read(self._path)
            stamps |= {path: stamp(path) for each in self._registries.values() for path in each.files.values()}
            self._stamps = stamps | {path: stamp(path) for path in self._write_runtime_files()}

    def _write_runtime_files(self) -> list[Path]:
        """Replace the files one by one, so that a concurrent pull never misses its mirrors."""
        known = {name: each for name, each in self._registries.items() if "/" not in name}
        wanted: dict[Path, bytes] = {}
        if self._hosts_dir is not None:
            entries = {name: entry_of(name, known) for name in (*known, *self._others) if name != OTHERS}
            names = [name for name, each in entries.items() if _tls_lines(each) or _direct_mirrors(each)]
            texts = {name: hosts_toml(name, known) for name in names}
            aliased = [mirror for each in known.values() if each.rewrites for mirror in each.mirrors]
            texts |= {_alias_of(mirror): _alias_toml(mirror, known) for mirror in aliased}
            wanted = {self._hosts_dir / name / "hosts.toml": text.encode() for name, text in texts.items()}
            _remove_files(set(glob(self._hosts_dir, "*/hosts.toml")) - wanted.keys())
        elif self._docker:
            known.pop(OTHERS, None)
            for name, each in known.items():
                for field, source in each.files.items():
                    wanted[DOCKER_CERTIFICATES / name / DOCKER_FILES[field]] = read_file(source)
            _remove_files(_docker_files() - wanted.keys())
        for path, data in wanted.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            write_atomic(path, data, 0o644 if path.name == DOCKER_FILES["ca"] else 0o600)
        return list(wanted)

    def refresh(self, registry: str = "") -> str:
        """Like `load`, but if the file is invalid, the previous settings stay in effect. Returns a message if the file
        or one of its settings could not be applied, else ""."""
        try:
            self.load(registry)
        except AgentError as error:
            return error.message
        except OSError as error:
            return f"{self._path} cannot be applied: {error}"
        runtime = "containerd" if self._hosts_dir is not None else "docker" if self._docker else "cri"
        return unsupported(self._registries, runtime)

    def mirror_logins(self, registry: str) -> list[dict[str, str]]:
        """The logins of a registry's mirrors for knarr's containerd, each bound to its host."""
        hosts = _mirrors_with_logins(registry, self._registries) if self._hosts_dir is not None else []
        return [{**(self.login(host) or {}), "server_address": f"https://{host}"} for host in hosts]

    def login(self, registry: str) -> dict[str, str] | None:
        login = entry_of(registry, self._registries).login
        if self._docker and login and "identity_token" in login:
            return {"identitytoken": login["identity_token"]}
        return login

    def mirrors(self, registry: str) -> list[tuple[str, dict[str, str] | None]]:
        """For Docker: each mirror's address without a scheme, and its login."""
        entry = entry_of(registry, self._registries)
        urls = [urlsplit(mirror) for mirror in entry.mirrors if _docker_can_use(mirror, entry)]
        return [(f"{url.netloc}{_repository_prefix(url.geturl())}", self.login(url.netloc)) for url in urls]

    def mirrored_path(self, name: str) -> str:
        """The path to request from mirrors for a full image name: `library/web:1` for `docker.io/library/web:1`."""
        registry, _, path = name.partition("/")
        return rewrite_path(path, entry_of(registry, self._registries).rewrites)

    def aliases(self, name: str) -> list[tuple[str, dict[str, str] | None]]:
        """For knarr's containerd: an image's name at each mirror with rewrite rules, and that mirror's login."""
        entry = entry_of(name.partition("/")[0], self._registries)
        aliases = []
        for mirror in entry.mirrors if entry.rewrites and self._hosts_dir is not None else ():
            host = urlsplit(mirror).netloc
            login = self.login(host)
            bound = {**login, "server_address": f"https://{host}"} if login else None
            aliases.append((f"{_alias_of(mirror)}/{self.mirrored_path(name)}", bound))
        return aliases


def remove_docker_certificates() -> None:
    """Remove the certificates and keys that `load` has given to Docker."""
    _remove_files(_docker_files())


def _docker_files() -> set[Path]:
    return {path for name in DOCKER_FILES.values() for path in glob(DOCKER_CERTIFICATES, f"*/{name}")}


def _remove_files(paths: set[Path]) -> None:
    for path in paths:
        path.unlink(missing_ok=True)
        for folder in path.parents[:2]:
            with contextlib.suppress(OSError):  # Another program has files there.
                folder.rmdir()
