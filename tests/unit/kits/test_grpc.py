"""Goal: a channel connects to a server that is slow. Method: a socket that sends its HTTP/2 settings late."""

import asyncio
import contextlib
from pathlib import Path

import grpc
from knarr.kits.grpc import unix_channel

EMPTY_SETTINGS_FRAME = bytes.fromhex("000000040000000000")


async def test_the_first_connection_waits_for_a_slow_server(tmp_path: Path) -> None:
    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            await asyncio.sleep(0.4)
            writer.write(EMPTY_SETTINGS_FRAME)
            await reader.read()

    states = grpc.ChannelConnectivity
    async with await asyncio.start_unix_server(greet, tmp_path / "s"), unix_channel(str(tmp_path / "s")) as channel:
        while (state := channel.get_state(try_to_connect=True)) in (states.IDLE, states.CONNECTING):
            await channel.wait_for_state_change(state)
        assert state is states.READY
