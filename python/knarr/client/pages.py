"""Reads a long list in pages. This is the only loop over continue tokens.

`list_pages`, `list_items` and `list_objects` send the requests. The other functions take a callback that reads one
page. They are for callers that block, that use the server's local API, or that pass the body to a view in the core.

`limit` is PAGE_SIZE unless the parameters have one, and empty parameters are left out. A token that has expired is an
error like any other.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from http import HTTPStatus
from typing import Final

from knarr.client.errors import ApiError
from knarr.codec import json_loads
from knarr.kits.objects import Object, at
lazy from knarr.client.http import HttpClient
lazy from knarr.client.protocol import Client, Params, Resource

Query = dict[str, str]

PAGE_SIZE: Final = 500
_JSON: Final = "application/json"
#: A continue token contains its own revision, so servers reject these parameters together with a token.
_FIRST_PAGE_ONLY: Final = ("resourceVersion", "resourceVersionMatch")


def continue_token(page: Object) -> str:
    """The token for the next page; "" on the last one."""
    return at(page, "metadata", "continue") or ""


def _first_query(params: Params | None) -> Query:
    query = dict(params or {})
    query.setdefault("limit", str(PAGE_SIZE))
    return {name: value for name, value in query.items() if value}


def _next_query(query: Query, token: str) -> Query | None:
    if not token:
        return None
    return {name: value for name, value in query.items() if name not in _FIRST_PAGE_ONLY} | {"continue": token}


def follow_tokens[T](read: Callable[[Query], tuple[T, str]], params: Params | None = None) -> Iterator[T]:
    """Call `read` for each page, and yield its result. `read` returns (result, the page's continue token)."""
    query: Query | None = _first_query(params)
    while query is not None:
        page, token = read(query)
        yield page
        query = _next_query(query, token)


async def follow_tokens_async[T](
    read: Callable[[Query], Awaitable[tuple[T, str]]], params: Params | None = None
) -> AsyncIterator[T]:
    """Like `follow_tokens`, for a coroutine function."""
    query: Query | None = _first_query(params)
    while query is not None:
        page, token = await read(query)
        yield page
        query = _next_query(query, token)


def read_pages(get: Callable[[Query], Object], params: Params | None = None) -> Iterator[Object]:
    """Yield each page that `get` returns."""

    def read(query: Query) -> tuple[Object, str]:
        page = get(query)
        return page, continue_token(page)

    return follow_tokens(read, params)


def read_items(get: Callable[[Query], Object], params: Params | None = None) -> Iterator[Object]:
    """Yield each object of the pages that `get` returns."""
    for page in read_pages(get, params):
        yield from page.get("items") or ()


def list_pages(
    http: HttpClient, path: str, params: Params | None = None, *, accept: str = _JSON
) -> AsyncIterator[Object]:
    """Yield each page of the list at `path`. Raises ApiError."""

    async def read(query: Query) -> tuple[Object, str]:
        body = await http.request("GET", path, params=query, accept=accept)
        try:
            page = json_loads(body)
        except ValueError as error:
            raise ApiError(HTTPStatus.BAD_GATEWAY, "", f"the response is invalid: {error}") from None
        return page, continue_token(page)

    return follow_tokens_async(read, params)


async def list_items(
    http: HttpClient, path: str, params: Params | None = None, *, accept: str = _JSON
) -> AsyncIterator[Object]:
    """Yield each object of the list at `path`. Raises ApiError."""
    async for page in list_pages(http, path, params, accept=accept):
        for item in page.get("items") or ():
            yield item


async def list_objects(
    client: Client, resource: Resource, namespace: str = "", *, label_selector: str = ""
) -> AsyncIterator[Object]:
    """Yield each object of a kind, through any `Client`. Raises ApiError."""

    async def read(query: Query) -> tuple[Object, str]:
        page = await client.list(resource, namespace, label_selector=label_selector, params=query)
        return page, continue_token(page)

    async for page in follow_tokens_async(read):
        for item in page.get("items") or ():
            yield item
