"""The types that the overloads of `Client` and `SyncClient` share."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal, TypedDict, TypeVar

from knarr.client.moments import Moment
from knarr.client.protocol import Params, PatchType, Resource
from knarr.sdk.objects import Object
from knarr.sdk.selectors import Selector

K = TypeVar("K", bound=Object)

Untyped = str | Mapping[str, Any] | Resource
"""A kind or an object whose fields a type checker does not know."""
Items = list[Any]
Propagation = Literal["", "Background", "Foreground", "Orphan"]
Index = str | Callable[[Any], Any]
"""`spec.nodeName`, or a function that returns an object's key, several of them, or None."""


class _Selection(TypedDict, total=False):
    labels: Selector
    fields: Selector


class _InNamespace(TypedDict, total=False):
    namespace: str | None


class ListOptions(_Selection, total=False):
    at: Moment | None
    page: int


class WatchOptions(_Selection, total=False):
    since: str
    timeout: float | None


class InformerOptions(_Selection, total=False):
    index: Mapping[str, Index] | None
    on_change: Callable[[str, Any, Any], None] | None


class WaitOptions(_InNamespace, total=False):
    name: str
    timeout: float | None


class CreateOptions(_InNamespace, total=False):
    dry_run: bool


class ApplyOptions(CreateOptions, total=False):
    force: bool
    atomic: bool
    timeout: float | None
    watch: float | None
    accept: Iterable[str] | None
    rollback: Literal["safe", "always", "never"] | None


class UpdateOptions(TypedDict, total=False):
    subresource: str
    dry_run: bool


class PatchOptions(_InNamespace, UpdateOptions, total=False):
    type: PatchType


class LogsOptions(_InNamespace, total=False):
    tail: int | None
    since: float | None
    previous: bool
    timestamps: bool


class ExecOptions(_InNamespace, total=False):
    tty: bool
    timeout: float | None


class AttachOptions(_InNamespace, total=False):
    tty: bool
    stdin: str | bytes | bool | None


class _HttpOptions(TypedDict, total=False):
    params: Params | None
    accept: str


class RequestOptions(_HttpOptions, total=False):
    body: bytes | None
    content_type: str
    timeout_seconds: float | None


class StreamOptions(_HttpOptions, total=False):
    on_open: Callable[[], object]
