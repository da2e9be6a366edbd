"""The server that a command talks to, and the terminal."""

import json
import os
import sys
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from math import ceil
from pathlib import Path
from typing import Any, Final

from knarr.client.discovery import ServedResource, discover, find_by_name, stale_message
from knarr.client.errors import error_from_status
from knarr.client.http import PATCH_TYPES, HttpClient
from knarr.client.impersonation import with_impersonation
from knarr.client.kubeconfig import ConfigError, Connection, NoContextError, NoKubeconfigError, connect, renewable_files
from knarr.client.kubeconfig_file import read
from knarr.client.origin import own_origin
from knarr.client.wire import Blocking, Wire, finish, iterate_blocking, split_lines
from knarr.kits.api_level import API_LEVEL, KUBERNETES
from knarr.kits.objects import Object as Object
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_file, read_stdin
from knarr.kits.system.presence import exists
from knarr.kits.text.printing import echo, escape
from knarr.kubectl import kuberc
from knarr.kubectl.errors import CommandError, UnprefixedError
from knarr.kubectl.flags import Flag, Flags
from knarr.kubectl.held_kinds import why_held_back
from knarr.values import duration_seconds
lazy from knarr.kubectl.request_log import RequestLog

Params = Mapping[str, str]

JSON: Final = "application/json"
TABLE: Final = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"
#: The version of kubectl that these commands behave like.
VERSION: Final = f"v{KUBERNETES}"
_REQUEST_LOG_LEVEL: Final = 6

#: Flags of every command.
GLOBAL: Final = (
    Flag("kubeconfig", "The kubeconfig to use."),
    Flag("context", "The context of the kubeconfig to use."),
    Flag("cluster", "The cluster of the kubeconfig to use, instead of the context's."),
    Flag("user", "The user of the kubeconfig to use, instead of the context's."),
    Flag("namespace", "The namespace to work in.", short="n"),
    Flag("server", "The URL of the API server.", short="s"),
    Flag("token", "A bearer token."),
    Flag("username", "The name for basic authentication."),
    Flag("password", "The password for basic authentication."),
    Flag("client-certificate", "The file with the client certificate."),
    Flag("client-key", "The file with the key of the client certificate."),
    Flag("certificate-authority", "The file with the CA of the server's certificate."),
    Flag("as", "The user to impersonate."),
    Flag("as-group", "A group to impersonate; may be repeated.", default=()),
    Flag("as-uid", "The UID to impersonate."),
    Flag("as-user-extra", "An extra value of the impersonated user, as KEY=VALUE; may be repeated.", default=()),
    Flag("proxy-url", "The proxy through which to reach the API server."),
    Flag("insecure-skip-tls-verify", "Do not check the server's certificate.", default=False),
    Flag("tls-server-name", "The name that the server's certificate must have."),
    Flag("request-timeout", "How long to wait for one response. 0: as long as it takes.", default="0"),
    Flag("v", "From 6 on, log each request to standard error.", default=0, short="v"),
    Flag("warnings-as-errors", "Fail if the server sends a warning.", default=False),
    Flag("match-server-version", f"Fail unless the server's version is {VERSION}.", default=False),
    Flag("kuberc", "The file with aliases and default flags, instead of ~/.kube/kuberc."),
    Flag("profile", "Only none is supported.", "none", unsupported="it profiles programs that are written in Go"),
    Flag("profile-output", "Has no effect: no profile is written.", "profile.pprof"),
    Flag("vmodule", "Not supported.", unsupported="it names kubectl's source files; use -v=6"),
    Flag("log-flush-frequency", "Has no effect: each line is written at once.", default=5.0),
    Flag("cache-dir", "Has no effect: nothing is cached."),
    Flag("disable-compression", "Has no effect: responses are never compressed.", default=False),
)
_GLOBAL_BY_NAME: Final = {flag.name: flag for flag in GLOBAL}


#: Returns the path of a fallback kubeconfig, for a user who has no kubeconfig. The file might not exist.
Fallback = Callable[[], Path] | None


@dataclass(frozen=True, slots=True)
class Place:
    """The location of an object, or of a collection, in the API."""

    served: ServedResource
    namespace: str = ""  # "" for the whole cluster
    name: str = ""  # "" for the collection

    def path(self, subresource: str = "") -> str:
        return self.served.resource.path(self.namespace, self.name, subresource)

    def __str__(self) -> str:
        """The qualified name, such as `pod/web` or `deployment.apps/web`."""
        resource = self.served.resource
        return ".".join(filter(None, (resource.kind.lower(), resource.group))) + f"/{self.name}"


class Session:
    """The context of one command. `program` is the name that the user typed, such as `kubectl`."""

    def __init__(self, flags: Flags, program: str, fallback: Fallback = None) -> None:
        self.flags = flags
        self.program = program
        self._fallback = fallback
        self._warnings: set[str] = set()
        self.is_rehearsal = False  # whether `knarr plan` runs the command against its copy of the cluster
        self.change_cause = ""  # with --record: the command line
        self.hints: list[str] = []  # printed after the command's error
        self.manifests: dict[str, bytes] = {}  # the content of the files that were read, for hints

    @property
    def is_kubectl(self) -> bool:
        """Whether the output must be exactly kubectl's, without knarr's additions."""
        return self.program.startswith("kubectl")

    # ---- the server ----

    @property
    def kubeconfigs(self) -> list[Path]:
        """The kubeconfig files that apply, in their order. They may be missing."""
        if self.flags.kubeconfig:
            return [Path(self.flags.kubeconfig)]
        named = [Path(name) for name in dict.fromkeys(os.environ.get("KUBECONFIG", "").split(os.pathsep)) if name]
        default = Path.home() / ".kube" / "config"
        if not os.environ.get("KUBECONFIG") and not os.path.lexists(default) and (own := self._fallback_kubeconfig()):
            return [own]
        return named or [default]

    def _fallback_kubeconfig(self) -> Path | None:
        found = self._fallback() if self._fallback else None
        return found if found and exists(found) else None

    @cached_property
    def connection(self) -> Connection:
        flags = self.flags
        path = flags.kubeconfig or None
        names = {name: self._global_flag(name) for name in ("cluster", "user")}
        try:
            found = connect(path, flags.context, local=False, **names)
        except NoContextError as error:
            if flags.server:
                found = Connection((flags.server,))
            elif not isinstance(error, NoKubeconfigError) or (own := self._fallback_kubeconfig()) is None:
                raise
            else:
                found = connect(own)
        except ConfigError:
            self._check_flags_of_kubeconfig()
            raise
        if flags.token:
            found = found.with_token(flags.token)
        found = self._with_credentials(found)
        if found.exec:
            preferences = kuberc.load(["--kuberc", self._global_flag("kuberc")], quiet=True)
            preferences.credential_policy.check(found.exec["command"])
        return replace(
            found,
            servers=(flags.server.rstrip("/"),) if flags.server else found.servers,
            server_name=flags.tls_server_name or found.server_name,
            insecure=flags.insecure_skip_tls_verify or found.insecure,
            ca=b"" if flags.insecure_skip_tls_verify else found.ca,
            headers=with_impersonation(found.headers, flags.as_, flags.as_uid, flags.as_group, self._user_extra()),
            proxy=self._global_flag("proxy-url") or found.proxy,
        )

    def _user_extra(self) -> dict[str, list[str]]:
        extra: dict[str, list[str]] = {}
        for text in self._global_flag("as-user-extra"):
            key, equals, value = text.partition("=")
            if not equals:
                raise CommandError(f'--as-user-extra must be KEY=VALUE, not "{text}"')
            extra.setdefault(key, []).append(value)
        return extra

    def _check_flags_of_kubeconfig(self) -> None:
        """Raises CommandError in kubectl's words, if --kubeconfig or --context names something that is missing."""
        file, context = self.flags.kubeconfig, self.flags.context
        if file and not exists(Path(file)):
            raise CommandError(f"stat {file}: no such file or directory")
        entries = (entry for path in self.kubeconfigs if exists(path) for entry in read(path).get("contexts") or ())
        if context and all(entry.get("name") != context for entry in entries):
            raise UnprefixedError(f"Error in configuration: context was not found for specified context: {context}")

    def _global_flag(self, name: str) -> Any:
        """The value of a global flag. A command's own flag may shadow a global flag: `create rolebinding --user`."""
        return self.flags.value_of(_GLOBAL_BY_NAME[name])

    def _with_credentials(self, connection: Connection) -> Connection:
        certificate, key, ca = map(self._global_flag, ("client-certificate", "client-key", "certificate-authority"))
        if bool(certificate) != bool(key):
            raise CommandError("--client-certificate and --client-key must be specified together")
        if ca and self.flags.insecure_skip_tls_verify:
            raise CommandError("specifying a root certificates file with the insecure flag is not allowed")
        if username := self._global_flag("username"):
            if self.flags.token:
                raise CommandError("more than one authentication method found; found [token basicAuth]")
            connection = replace(connection.with_token(""), basic=f"{username}:{self._global_flag('password')}")
        if certificate:
            pair = read_file(certificate), read_file(key)
            files = renewable_files(certificate, key)
            connection = replace(connection, certificate=pair[0], key=pair[1], files=files, exec=None)
        return replace(connection, ca=read_file(ca), insecure=False) if ca else connection

    @cached_property
    def http(self) -> HttpClient:
        client = self.client(Blocking())
        client.timeout_seconds = self._timeout or client.timeout_seconds
        if self._global_flag("match-server-version"):
            version = finish(client.call("GET", "/version"))["gitVersion"]
            if version.partition("+")[0] != VERSION:
                raise CommandError(f"server version ({version}) differs from client version ({VERSION})")
        return client

    def client(self, wire: Wire | None = None) -> HttpClient:
        """Create a client. Without a `wire` it uses asyncio, for commands that send concurrent requests."""
        user_agent = f"kubectl/v{API_LEVEL} (knarr) {own_origin()}"
        client = HttpClient(self.connection, user_agent=user_agent, field_manager="kubectl", wire=wire)
        if self._global_flag("v") >= _REQUEST_LOG_LEVEL:
            client.wire = RequestLog(client.wire, self.connection.servers[0], self.warn)
        return client

    @property
    def namespace(self) -> str:
        return self.flags.namespace or self.connection.namespace

    def finish[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine of the client to its end, and show each of the server's warnings once."""
        try:
            return finish(work)
        finally:
            for warning in self.http.transport.warnings():
                if warning not in self._warnings:
                    self._warnings.add(warning)
                    self.warn(f"Warning: {warning}")

    def check_warnings(self) -> None:
        """Raise CommandError if --warnings-as-errors is set and the server has sent warnings."""
        if (count := len(self._warnings)) and self._global_flag("warnings-as-errors"):
            raise CommandError(f"{count} warning{'s' if count > 1 else ''} received")

    def ask(
        self,
        method: str,
        path: str,
        params: Params | None = None,
        body: Any = None,
        *,
        accept: str = JSON,
        content_type: str = JSON,
    ) -> Any:
        """Send a request and decode the JSON response. `body` is a JSON value or bytes. Raises ApiError."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        params = {key: value for key, value in (params or {}).items() if value}
        http = self.http
        timeout = self._timeout or None
        request = http.request(
            method, path, params=params, body=data, content_type=content_type, accept=accept, timeout_seconds=timeout
        )
        return json.loads(self.finish(request))

    @property
    def _timeout(self) -> float:
        given: str = self.flags.request_timeout
        try:
            return duration_seconds(f"{given}s" if given.isdecimal() else given)
        except ValueError:
            allowed = "a single integer in seconds, or an integer followed by a corresponding time unit"
            raise CommandError(f"Invalid timeout value. Timeout must be {allowed} (e.g. 1s | 2m | 3h)") from None

    def get(self, path: str, params: Params | None = None, *, accept: str = JSON) -> Any:
        return self.ask("GET", path, params, accept=accept)

    def patch(self, path: str, how: str, body: Any, params: Params | None = None) -> Object:
        """Send a patch. how: json, merge, strategic or apply."""
        response: Object = self.ask("PATCH", path, params, body, content_type=PATCH_TYPES[how])
        return response

    def lines(self, path: str, params: Params | None = None, *, accept: str = JSON) -> Iterator[bytes]:
        """Yield the lines of a streamed response, without their newlines."""
        return iterate_blocking(split_lines(self.http.stream(path, params=params, accept=accept)))

    def changes(self, path: str, params: Params | None = None, *, accept: str = JSON) -> Iterator[tuple[str, Object]]:
        """Watch a path, yielding (event type, object) until the server ends the watch. Raises ApiError."""
        # without bookmarks, a watch in which nothing happens looks like a broken connection
        query = {"watch": "true", "allowWatchBookmarks": "true", "timeoutSeconds": str(ceil(self._timeout) or "")}
        wanted = {key: value for key, value in (query | dict(params or {})).items() if value}
        for line in self.lines(path, wanted, accept=accept):
            change = json.loads(line)
            if change["type"] == "ERROR":
                raise error_from_status(change["object"])
            if change["type"] != "BOOKMARK":
                yield change["type"], change["object"]

    # ---- discovery ----

    @cached_property
    def served(self) -> list[ServedResource]:
        found, stale = self.finish(discover(self.http))
        for group_version in stale:
            self.warn(f"Warning: {stale_message(group_version)}")
        return found

    def kind(self, word: str) -> ServedResource:
        """Resolve a name such as `pods`, `po`, `Deployment` or `deployments.v1.apps`. Raises CommandError."""
        found = find_by_name(self.served, word)
        if found is None:
            name, _, group = word.partition(".")
            where = f' in group "{group}"' if group else ""
            message = f'the server doesn\'t have a resource type "{name}"{where}'
            raise CommandError("\n".join(filter(None, (message, why_held_back(word, self.get)))))
        return found

    def kind_of(self, item: Object, source: str = "") -> ServedResource:
        """The resource of an object. Raises CommandError."""
        version, kind = item.get("apiVersion") or "", item.get("kind") or ""
        found = find_by_name(self.served, f"{version}/{kind}")
        if found is None:
            where = f'resource mapping not found for name: "{(item.get("metadata") or {}).get("name") or ""}" '
            where += f'namespace: "{(item.get("metadata") or {}).get("namespace") or ""}" from "{source}": '
            hint = why_held_back(kind, self.get) or "ensure CRDs are installed first"
            raise CommandError(f'{where}no matches for kind "{kind}" in version "{version}"\n{hint}')
        return found

    # ---- the terminal ----

    def say(self, text: str, end: str = "\n") -> None:
        """Print for a person. Control characters are escaped."""
        self.write(escape(text) + end)

    def write(self, data: str) -> None:
        """Print exactly this, because a program reads it."""
        sys.stdout.write(data)

    def warn(self, text: str) -> None:
        sys.stdout.flush()
        echo(text, err=True)

    def read_file(self, name: str, bytes_max: int = LARGE_FILE_BYTES_MAX) -> bytes:
        """Read a file, or standard input for `-`."""
        return read_stdin(bytes_max) if name == "-" else read_file(name, bytes_max)


def joined(pairs: Mapping[str, str] | Iterable[tuple[str, str]]) -> str:
    """Format pairs as `a=b,c=d`."""
    items = pairs.items() if isinstance(pairs, Mapping) else pairs
    return ",".join(f"{key}={value}" for key, value in items)
