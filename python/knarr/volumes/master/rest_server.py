"""Serves one repository in restic's REST protocol (version 2), with the layout of restic's own directories and buckets.

A node gets fewer rights than the master's own restic. It can add files, but it cannot change or delete any except its
locks. The node's snapshots stay in memory until `commit`, so its uploads do not count as a backup before then.

Source: restic's documentation, "REST Backend" and "Repository Layout".
"""

import asyncio
import base64
import json
import re
import secrets
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, Literal, NamedTuple

from knarr.cluster.refusal import Refusal
from knarr.volumes.master.agents import Channel
from knarr.volumes.master.results import RepositoryDamaged
from knarr.volumes.master.storage import Storage

BODY_BYTES_MAX: Final = 256 << 20
HELD_SNAPSHOTS_MAX, SNAPSHOT_BYTES_MAX = 16, 1 << 20
_LISTING: Final = "application/vnd.x.restic.rest.v2"
_PATH: Final = re.compile(r"/(?:config|(data|index|keys|locks|snapshots)/([0-9a-f]{64})?)")
_RANGE: Final = re.compile(r"bytes=(\d+)-(\d*)")

Access = Literal["read", "append", "all"]


class _Reply(NamedTuple):
    code: int
    body: bytes = b""
    content_type: str = "application/octet-stream"
    length: int | None = None  # for HEAD


class RestServer:
    def __init__(self, storage: Storage, repository: str, access: Access, token: str) -> None:
        self._storage, self._repository, self._access = storage, repository, access
        self._authorization = "Basic " + base64.b64encode(f"knarr:{token}".encode()).decode()
        self._held_snapshots: dict[str, bytes] = {}
        self._own_locks: set[str] = set()

    async def serve(self, channel: Channel) -> None:
        """Answer the requests of one connection. A storage failure raises Refusal. The failure is not sent to restic,
        because restic would retry for a quarter of an hour."""
        reader, writer = channel
        while (head := await _read_head(reader)) is not None:
            method, path, headers = head
            length = int(headers.get("content-length", "0"))
            is_known = secrets.compare_digest(headers.get("authorization", "").encode(), self._authorization.encode())
            if not is_known or length > BODY_BYTES_MAX:
                writer.write(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                return
            try:
                body = await reader.readexactly(length)
                reply = await asyncio.to_thread(self._answer, method, path, headers, body)
                size = len(reply.body) if reply.length is None else reply.length
                fields = f"Content-Type: {reply.content_type}\r\nContent-Length: {size}"
                writer.write(f"HTTP/1.1 {reply.code} -\r\n{fields}\r\n\r\n".encode() + reply.body)
                await writer.drain()
            except OSError, asyncio.IncompleteReadError:
                return

    def commit(self, snapshot: str) -> str:
        """Store the held snapshot whose id has this prefix, and return its id. Blocks. Raises Refusal."""
        for name, content in self._held_snapshots.items():
            if name.startswith(snapshot):
                if name not in self._storage.sizes(f"{self._repository}/snapshots"):
                    self._write(f"{self._repository}/snapshots/{name}", content)
                return name
        raise Refusal(f"the node did not send its snapshot {snapshot}", "run the backup again")

    def remove_locks(self) -> None:
        """Remove the locks of a restic that was killed. They would block `prune` for half an hour. Blocks."""
        for key in self._own_locks:
            with suppress(Refusal, FileNotFoundError):
                self._storage.remove(key)

    def _answer(self, method: str, path: str, headers: Mapping[str, str], body: bytes) -> _Reply:
        if (method, path) == ("POST", "/?create=true"):
            return _Reply(200 if self._access == "all" else 403)
        if (match := _PATH.fullmatch(path)) is None:
            return _Reply(404)
        kind, name = match[1] or "config", match[2] or ""
        if kind != "config" and not name:
            return self._list(kind) if method == "GET" else _Reply(405)
        key = "/".join(filter(None, (self._repository, kind, name[:2] if kind == "data" else "", name)))
        try:
            if method == "POST":
                return self._save(kind, name, key, body)
            if method == "DELETE":
                return self._delete(key)
            held = self._held_snapshots.get(name) if kind == "snapshots" else None
            if method == "HEAD":
                return _Reply(200, length=self._storage.size(key) if held is None else len(held))
            return self._load(key, held, headers.get("range", ""))
        except FileNotFoundError:
            if kind == "data" and method == "GET":
                raise RepositoryDamaged(f"its file data/{name[:2]}/{name} is missing") from None
            return _Reply(404)

    def _list(self, kind: str) -> _Reply:
        sizes = self._storage.sizes(f"{self._repository}/{kind}")
        if kind == "snapshots":
            sizes |= {name: len(content) for name, content in self._held_snapshots.items()}
        return _Reply(
            200, json.dumps([{"name": name, "size": size} for name, size in sizes.items()]).encode(), _LISTING
        )

    def _load(self, key: str, held: bytes | None, wanted: str) -> _Reply:
        match = _RANGE.fullmatch(wanted)
        start = int(match[1]) if match else 0
        length = int(match[2]) + 1 - start if match and match[2] else None
        content = self._storage.read(key, start, length) if held is None else held[start:][:length]
        if length is not None and len(content) < length:
            raise RepositoryDamaged(f"its file {key.removeprefix(f'{self._repository}/')} is too short")
        return _Reply(206 if match else 200, content)

    def _save(self, kind: str, name: str, key: str, body: bytes) -> _Reply:
        if self._access == "read" or (self._access == "append" and kind in ("config", "keys")):
            return _Reply(403)
        if self._access == "append" and kind == "snapshots":
            if len(self._held_snapshots) >= HELD_SNAPSHOTS_MAX or len(body) > SNAPSHOT_BYTES_MAX:
                return _Reply(403)
            self._held_snapshots.setdefault(name, body)
            return _Reply(200)
        with suppress(FileNotFoundError):  # restic repeats an upload whose response it has missed.
            return _Reply(200 if self._storage.size(key) == len(body) and kind != "config" else 403)
        if kind == "locks":
            self._own_locks.add(key)
        self._write(key, body)
        return _Reply(200)

    def _write(self, key: str, content: bytes) -> None:
        try:
            self._storage.write(key, content)
        except FileNotFoundError:
            raise Refusal("the directory of the backups has disappeared", "mount its disk") from None

    def _delete(self, key: str) -> _Reply:
        if self._access != "all" and key not in self._own_locks:
            return _Reply(403)
        self._storage.remove(key)
        self._own_locks.discard(key)
        return _Reply(200)


async def _read_head(reader: asyncio.StreamReader) -> tuple[str, str, dict[str, str]] | None:
    """The method, the path and the headers of a request; None at the connection's end, or if it is not HTTP."""
    try:
        first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        method, path, _ = first.split(" ")
    except OSError, ValueError, asyncio.IncompleteReadError, asyncio.LimitOverrunError:
        return None
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    return (method, path, headers) if headers.get("content-length", "0").isdecimal() else None
