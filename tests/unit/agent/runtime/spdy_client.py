"""The client's side of SPDY/3.1, as far as exec and port-forward need it."""

import asyncio
import struct
import zlib
from collections import defaultdict
from urllib.parse import urlsplit

from tests.support.polling import DEADLINE_SECONDS

FIN = 1


class SpdyClient:
    def __init__(self):
        self.received = defaultdict(bytes)  # by the name of a stream
        self.finished = set()
        self._names = []
        self._compressor = zlib.compressobj()

    async def connect(self, url, protocol="v4.channel.k8s.io"):
        """Returns the status code."""
        parts = urlsplit(url)
        self._reader, self._writer = await asyncio.open_connection(parts.hostname, parts.port)
        self._writer.write(f"POST {parts.path}?x=1 HTTP/1.1\r\nX-Stream-Protocol-Version: {protocol}\r\n\r\n".encode())
        async with asyncio.timeout(DEADLINE_SECONDS):
            return int((await self._reader.readuntil(b"\r\n\r\n")).split()[1])

    def open(self, name, **headers):
        self._names.append(name)
        headers = {"streamtype": name, **headers}
        texts = [text.encode() for pair in headers.items() for text in pair]
        block = struct.pack(">I", len(headers)) + b"".join(struct.pack(">I", len(text)) + text for text in texts)
        packed = self._compressor.compress(block) + self._compressor.flush(zlib.Z_SYNC_FLUSH)
        payload = struct.pack(">IIH", self._number(name), 0, 0) + packed
        self._writer.write(struct.pack(">HHI", 0x8003, 1, len(payload)) + payload)

    def send(self, name, data, flags=0):
        self._writer.write(struct.pack(">II", self._number(name), flags << 24 | len(data)) + data)

    def _number(self, name):
        return 2 * self._names.index(name) + 1

    async def read_until(self, condition):
        async with asyncio.timeout(DEADLINE_SECONDS):
            while not condition():
                number, length = struct.unpack(">II", await self._reader.readexactly(8))
                payload = await self._reader.readexactly(length & 0xFFFFFF)
                if not number >> 31:
                    self.received[self._names[number // 2]] += payload
                    if length >> 24 & FIN:
                        self.finished.add(self._names[number // 2])

    async def read_to_the_end(self):
        await self.read_until(lambda: self.finished == set(self._names))
        self.close()

    def close(self):
        self._writer.close()
