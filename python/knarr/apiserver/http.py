"""The request and response types of cold routes.

A route is a function `(server, request) -> Response` in a file of `routes/`. It runs after authentication,
authorization and flow control, on a thread that counts towards the user's share. It raises StatusError to refuse a
request.
"""

import json
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from knarr import codec
from knarr.errors import StatusError
from knarr.kits.objects import Object

PROTOBUF = "application/vnd.kubernetes.protobuf"
JSON = "application/json"
_YAML = "application/yaml"


@dataclass(frozen=True, slots=True)
class User:
    """The user who makes the request, according to authentication."""

    name: str
    uid: str = ""
    groups: tuple[str, ...] = ()
    extra: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Request:
    user: User
    method: str
    path: str
    params: Mapping[str, str]  # The values of the `{parameters}` in the route's pattern.
    query: Mapping[str, str]  # The last value of each name; `query_pairs` has all values.
    headers: Mapping[str, str]  # The names are in lower case.
    body: bytes
    query_pairs: Sequence[tuple[str, str]] = ()

    def object(self, api_version: str, kind: str) -> Object:
        """The body as an object of this kind. Raises StatusError (400, 415) for anything else."""
        content_type = self.headers.get("content-type", JSON).split(";")[0].strip()
        try:
            if content_type == PROTOBUF:
                value = codec.protobuf_decode(self.body)
            elif content_type == _YAML:
                value = codec.yaml_load_all(self.body)[0]
            elif content_type in (JSON, "*/*", ""):
                value = codec.json_loads(self.body)
            else:
                raise StatusError.unsupported_media_type(content_type)
        except (ValueError, IndexError) as cause:
            raise StatusError.bad_request(str(cause)) from None
        if not isinstance(value, dict):
            raise StatusError.bad_request("the body of the request is not an object")
        for name in ("apiVersion", "kind"):  # As in Kubernetes, a null or "" value is taken from the path.
            if not isinstance(value.get(name), str | None):
                raise StatusError.bad_request(f"{name} must be a string")
        version, found = value.get("apiVersion") or api_version, value.get("kind") or kind
        if found != kind or version != api_version:
            short = str(version).rpartition("/")[2]
            raise StatusError.bad_request(
                f'{found} in version "{short}" cannot be handled as a {kind}: no kind "{found}" is registered for '
                f'version "{version}" in scheme "pkg/runtime/scheme.go:111"'
            )
        return value | {"apiVersion": version, "kind": kind}

    @property
    def dry_run(self) -> bool:
        """Whether the request is a dry run.

        Raises StatusError (422) for a value other than `All`, so that a mistyped dry run changes nothing.
        """
        values = [value for name, value in (*self.query_pairs, *self.query.items()) if name == "dryRun"]
        for value in values:
            if value != "All":
                message = f'dryRun: Unsupported value: {json.dumps([value])}: supported values: "All"'
                raise StatusError(message, code=422, reason="Invalid")
        return bool(values)


@dataclass(frozen=True, slots=True)
class Response:
    """A response: a status code, a content type and bytes."""

    code: int
    body: bytes
    content_type: str = JSON
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class StreamedResponse:
    """A response with code 200 that is sent while it is produced, in the event loop of streams.py."""

    subject: str  # The name for this type of response in the message of a 429.
    content_type: str
    chunks: AsyncIterator[bytes]
    weight: int  # How much this response counts towards the limits on concurrent streams.
    keep_alive: bytes = b""  # These bytes are sent while there are no chunks.


@dataclass(frozen=True, slots=True)
class Reads:
    """Makes authorization, flow control and audit treat a GET as a `get` of this resource of the core group."""

    resource: str
    subresource: str = ""
    namespace_from: str = ""  # The query parameter with the namespace.
    name_from: str = ""  # The query parameter with the object's name.
    when: str = ""  # If set, the rule applies only when this query parameter is `true`.


@dataclass(frozen=True, slots=True)
class Route:
    """A method and a path pattern with `{parameters}`, and the handler."""

    method: str
    pattern: str
    handler: Callable[[Any, Request], Response | StreamedResponse]  # The handler's first argument is the `ApiServer`.
    authorizes: bool = False  # The handler checks permissions itself. This is not allowed on a resource's path.
    reads: Sequence[Reads] = ()  # The first matching rule is used for authorization instead of the path.

    def __post_init__(self) -> None:
        if self.method != self.method.upper():
            raise ValueError(f"the method of route {self.pattern} must be {self.method.upper()!r}, not {self.method!r}")


def wants_table(request: Request) -> bool:
    return "as=Table" in request.headers.get("accept", "").split(",")[0]


def answer(request: Request, value: Object, code: int = 200, protobuf: bool = True) -> Response:
    """Encode an object as the client prefers. `protobuf` says whether its type has that encoding."""
    encoding = _negotiate_encoding(request, protobuf)
    if encoding == PROTOBUF:
        return Response(code, codec.protobuf_encode(value), PROTOBUF)
    if encoding == _YAML:
        return Response(code, codec.yaml_dump(value).encode(), _YAML)
    return Response(code, json.dumps(value, separators=(",", ":")).encode() + b"\n")


def answer_list(request: Request, head: Object, key: str, items: Iterable[Object]) -> Response:
    """Encode `head` with `items` as a list under `key`, like `answer` but never as protobuf.

    Only one decoded item is in memory at a time.
    """
    if _negotiate_encoding(request, protobuf=False) == _YAML:
        text = "".join(codec.yaml_dump([item]) for item in items) or "  []\n"
        return Response(200, f"{codec.yaml_dump(head)}{key}:\n{text}".encode(), _YAML)
    start = codec.json_dumps(head | {key: []}).removesuffix(b"]}")
    return Response(200, b"%b%b]}\n" % (start, b",".join(map(codec.json_dumps, items))))


def _negotiate_encoding(request: Request, protobuf: bool) -> str:
    for accepted in request.headers.get("accept", JSON).split(","):
        kind = accepted.split(";")[0].strip()
        if kind == _YAML or (kind == PROTOBUF and protobuf):
            return kind
        if kind in (JSON, "*/*", "application/*", ""):
            break
    return JSON
