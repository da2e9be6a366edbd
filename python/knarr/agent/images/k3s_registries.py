"""Reads a registries.yaml in the format of k3s, which has the sections `mirrors` and `configs`.

Sources: k3s' manual, "Private Registry Configuration"; k3s `pkg/agent/containerd/config.go`; rancher/wharfie
`pkg/registries`. k3s skips a field or an endpoint that it does not understand, but knarr reports an error.
"""

import base64
import ipaddress
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final
from urllib.parse import urlsplit

from knarr.codec import YamlNode
from knarr.files.own_files import FileError, LocatedFields, ValueBuilder, is_null
from knarr.kits.text.image_references import server_url

from .registry_entry import OTHERS, Registry, client_certificate_error, path_error
from .rewrites import Rewrite

SECTIONS: Final = ("mirrors", "configs", "auths")
HOST: Final = re.compile(r"(\w[\w.-]*|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?", re.ASCII)
_HUB_SERVER: Final = "registry-1.docker.io"
_HUB_NAMES: Final = ("docker.io", "index.docker.io", _HUB_SERVER)
_TRUE: Final = ("true", "yes", "y", "on")
_FALSE: Final = ("false", "no", "n", "off", "")

Warn = Callable[[int, str], None]


@dataclass(frozen=True)
class _Node:
    """A value in the YAML file, with its position. A missing or null value counts as empty."""

    value: Any
    path: str
    line: int

    def error(self, problem: str) -> FileError:
        return FileError(self.line, f"{self.path}: {problem}" if self.path else problem)

    def __getitem__(self, key: str) -> _Node:
        fields = self.value or LocatedFields()
        return _Node(fields.get(key), f"{self.path}: {key}".removeprefix(": "), fields.lines.get(key, self.line))

    def keys(self) -> list[str]:
        if self.value is not None and not isinstance(self.value, LocatedFields):
            raise self.error("write a mapping, with `key: value` on each indented line")
        return list(self.value or ())

    def allow(self, *fields: str) -> None:
        if unknown := [key for key in self.keys() if key not in fields]:
            where = replace(self, line=self[unknown[0]].line)
            raise where.error(f"unknown field {unknown[0]}; in k3s' format, the fields here are {', '.join(fields)}")

    def text(self) -> str:
        if not isinstance(self.value, str | None):
            raise self.error("write a single value, in quotes if it has special characters")
        return self.value or ""

    def texts(self) -> list[str]:
        if not isinstance(self.value, list | None):
            raise self.error("write a list, with `- ` before each item")
        return [replace(self, value=each).text() for each in self.value or ()]


def parse(root: YamlNode, warn: Warn) -> dict[str, Registry]:
    """Return the registries by name. The result may include the wildcard entry OTHERS. Raises FileError."""
    # Scalars stay text, so that `password: 007` keeps its zeros.
    document = _Node(ValueBuilder(lambda node: None if is_null(node) else node.text).build(root), "", root.line)
    if document["auths"].value:
        raise document["auths"].error("this section is not supported; move each login to configs: REGISTRY: auth")
    document.allow(*SECTIONS)
    configs = _read_section(document["configs"], _read_config, warn)
    mirrors = _read_section(document["mirrors"], _read_mirror, warn)
    known = {}
    for name in dict.fromkeys([*mirrors, *configs]):
        config = configs.get(name) or configs.get(OTHERS) or Registry()
        # k3s does not use the mirrors of `*` for a registry that has its own config.
        has_own_config = name in configs and config != Registry()
        mirror = mirrors.get(name) or (None if has_own_config else mirrors.get(OTHERS)) or Registry()
        known[name] = replace(config, mirrors=mirror.mirrors, rewrites=mirror.rewrites, is_k3s=True)
    if "docker.io" in configs:  # A mirror's endpoint may be Docker Hub's server, which then needs this config too.
        known[_HUB_SERVER] = replace(configs["docker.io"], is_k3s=True)
    return known


def _read_section(section: _Node, read: Callable[[str, _Node], Registry], warn: Warn) -> dict[str, Registry]:
    entries: dict[str, Registry] = {}
    # Read `_HUB_SERVER` last, so that its entry overrides the entries for Docker Hub's other names.
    for key in sorted(section.keys(), key=lambda key: key == _HUB_SERVER):
        node = section[key]
        name = _registry_name(key, node)
        entry = read(name, node)
        if entries.get(name, entry) != entry:
            warn(node.line, f"{node.path} replaces another entry for {name}")
        entries[name] = entry
    return entries


def _registry_name(key: str, node: _Node) -> str:
    name = re.sub(r"^https?://([^/]+)(/v[12])?/?$", r"\1", key)
    if name != OTHERS and not HOST.fullmatch(name):
        raise node.error('this is not a registry; write HOST, HOST:PORT or "*"')
    return "docker.io" if name in _HUB_NAMES else name


def _read_mirror(name: str, node: _Node) -> Registry:
    node.allow("endpoint", "rewrite")
    endpoints = list(dict.fromkeys(_endpoint_url(each, node["endpoint"]) for each in node["endpoint"].texts()))
    if endpoints[-1:] == [server_url(name)]:  # The registry itself is asked last anyway.
        endpoints.pop()
    rules = node["rewrite"]
    rewrites = tuple(_read_rewrite(pattern, rules[pattern]) for pattern in rules.keys())  # noqa: SIM118
    if rewrites and not endpoints:
        raise rules.error("it applies only to mirrors; add an endpoint that differs from the registry's own URL")
    return Registry(mirrors=tuple(endpoints), rewrites=rewrites)


def _read_rewrite(pattern: str, node: _Node) -> Rewrite:
    replacement = node.text()
    try:
        return Rewrite.parse(pattern, replacement)
    except ValueError as error:
        raise node.error(str(error)) from None


def _endpoint_url(text: str, node: _Node) -> str:
    """The URL with a scheme, and without the default path /v2."""
    if "@" in text:
        raise node.error("a URL cannot have a login; move it to configs: REGISTRY: auth")
    parts = re.fullmatch(r"(?:(https?)://)?([^/]+)(/[^\s?#]*)?", text, re.IGNORECASE)
    if not parts or not HOST.fullmatch(parts[2]) or "//" in (parts[3] or "")[:2]:
        raise node.error(f"{text!r} is not a URL such as https://HOST:PORT")
    host = _HUB_SERVER if parts[2] in _HUB_NAMES else parts[2]
    try:
        scheme = _default_scheme(host)
    except ValueError:
        raise node.error(f"{text!r} has an invalid address or port") from None
    path = (parts[3] or "").rstrip("/")
    return f"{(parts[1] or scheme).lower()}://{host}{'' if path == '/v2' else path}"


def _default_scheme(host: str) -> str:
    url = urlsplit(f"//{host}")
    if url.port in (None, 443):
        return "https"
    try:
        is_local = ipaddress.ip_address(url.hostname or "").is_loopback
    except ValueError:
        is_local = url.hostname == "localhost"
    return "http" if is_local else "https"


def _read_config(name: str, node: _Node) -> Registry:
    node.allow("auth", "tls")
    login = _read_login(node["auth"])
    if login.login and name == OTHERS:
        raise node["auth"].error("every registry would get this login; put it under the names of those that should")
    tls = node["tls"]
    tls.allow("ca_file", "cert_file", "key_file", "insecure_skip_verify")
    ca, cert, key = _read_paths(tls, ("ca_file", "cert_file", "key_file"))
    if problem := client_certificate_error(cert, key, "_file"):
        raise tls.error(problem)
    skip = tls["insecure_skip_verify"]
    if skip.text().lower() not in (*_TRUE, *_FALSE):
        raise skip.error("write true or false")
    return replace(login, ca=ca, cert=cert, key=key, insecure_skip_verify=skip.text().lower() in _TRUE)


def _read_paths(tls: _Node, fields: Sequence[str]) -> list[str]:
    for field in fields:
        if (path := tls[field].text()) and (problem := path_error(field, path)):
            raise replace(tls, line=tls[field].line).error(problem)
    return [tls[field].text() for field in fields]


def _read_login(node: _Node) -> Registry:
    """Read a registry's login. If there are several kinds, take the kind that containerd prefers."""
    node.allow("username", "password", "auth", "identity_token")
    if username := node["username"].text():
        return Registry(username=username, password=node["password"].text())
    if token := node["identity_token"].text():
        return Registry(identity_token=token)
    if encoded := "".join(node["auth"].text().split()):
        try:
            username, password = base64.b64decode(encoded, validate=True).decode().split(":", 1)
        except ValueError:
            raise node["auth"].error("write USERNAME:PASSWORD in base64") from None
        return Registry(username=username, password=password)
    if node["password"].text():
        raise node.error("a password needs a username")
    return Registry()
