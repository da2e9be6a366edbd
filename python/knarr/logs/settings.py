"""The settings of log collection, as the agent and the API server get them."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

HTTP_SCHEMES = ("http", "https")
FORWARD_SCHEMES = ("forward", "forward+tls")
FILE_OPTIONS = ("ca-file", "cert-file", "key-file", "headers-file", "basic-auth-file")
OPTIONS = (*FILE_OPTIONS, "tag")


@dataclass(frozen=True)
class LogEndpoint:
    """A server that receives logs. This holds only the paths of credentials, so it is safe to show and pass on."""

    url: str
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    headers_file: str = ""  # has lines of `Name: value`
    basic_auth_file: str = ""  # has `USER:PASSWORD`
    tag: str = ""  # the tag of Fluentd's events

    @staticmethod
    def parse(text: str, directory: str = "") -> LogEndpoint:
        """The reverse of `str`: URL[,OPTION=VALUE]... Raises ValueError, as `create` does."""
        url, *items = re.split(r"\s*,\s*(?=[-\w]+=)", text.strip())
        options = dict(item.split("=", 1) for item in items)
        if len(options) < len(items):
            raise ValueError("an option is given twice")
        return LogEndpoint.create(url, options, directory)

    @staticmethod
    def create(url: str, options: Mapping[str, str], directory: str = "") -> LogEndpoint:
        """Validate and build an endpoint, with paths relative to `directory`. A ValueError never quotes secrets."""
        url, fields = normalize_url(url), {}
        for name, value in options.items():
            if name not in OPTIONS:
                raise ValueError(f"unknown option {name!r}; the options are {', '.join(OPTIONS)}")
            if name in FILE_OPTIONS and value:
                value = os.path.abspath(os.path.join(directory, os.path.expanduser(value)))
            if not value or not value.isprintable() or "," in value:
                raise ValueError(f"{name} needs a value of printable characters without a comma")
            fields[name.replace("-", "_")] = value
        endpoint = LogEndpoint(url, **fields)
        if bool(endpoint.cert_file) != bool(endpoint.key_file):
            raise ValueError("cert-file and key-file belong together")
        if (endpoint.ca_file or endpoint.cert_file) and not endpoint.uses_tls:
            raise ValueError(f"certificates need TLS, which {url} does not use")
        if (endpoint.headers_file or endpoint.basic_auth_file) and not endpoint.uses_http:
            raise ValueError(f"headers-file and basic-auth-file need HTTP, which {url} does not use")
        if endpoint.tag and endpoint.uses_http:
            raise ValueError(f"tag needs the Forward protocol, which {url} does not use")
        return endpoint

    def __str__(self) -> str:
        return ",".join([self.url, *(f"{name}={value}" for name, value in self.options().items())])

    def options(self) -> dict[str, str]:
        return {name: value for name in OPTIONS if (value := getattr(self, name.replace("-", "_")))}

    @property
    def uses_http(self) -> bool:
        return self.url.partition(":")[0] in HTTP_SCHEMES

    @property
    def uses_tls(self) -> bool:
        return self.url.partition(":")[0] in ("https", "forward+tls")


def normalize_url(text: str) -> str:
    """The URL without a final slash. Raises ValueError."""
    if re.search(r"[@?#]", text):
        raise ValueError("the URL must not have a user, password or query; use basic-auth-file or headers-file")
    try:
        parts = urlsplit(text)
        valid = bool(parts.hostname and re.fullmatch(r"[-\w.:]+", parts.hostname)) and parts.port != 0
    except ValueError:
        valid = False
    if not valid or not re.fullmatch(r"[!-+\--~]+", text):
        raise ValueError(f"{text!r} is not a URL")
    if parts.scheme not in (*HTTP_SCHEMES, *FORWARD_SCHEMES):
        raise ValueError(f"{text} has an unknown scheme")
    if parts.scheme in FORWARD_SCHEMES and parts.path.strip("/"):
        raise ValueError(f"{text} has a path, which the Forward protocol lacks")
    return f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"


@dataclass(frozen=True)
class LogSettings:
    collect: bool = True
    max_age_seconds: int = 7 * 24 * 3600  # how long a node keeps lines
    max_bytes: int = 2 << 30  # the size limit of a node's store
    store: LogEndpoint | None = None  # a VictoriaLogs that serves searches
    forward: tuple[LogEndpoint, ...] = ()
