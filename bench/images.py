"""Loading an image archive into containerd with knarr's client, compared with `ctr images import`."""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path

from knarr.agent import AgentConfig
from knarr.agent.daemons.containerd import Containerd, snapshotter
from knarr.containerd import Client
from knarr.kits.oci import Archive, add_file

from bench.harness.isolation import isolated
from bench.harness.results import KNARR, Figure

NAME, NAMESPACE = "knarr.dev/large:1", "bench"
LAYERS, LAYER_MIB, ROUNDS = 4, 25, 3


def measure(directory: Path) -> list[Figure]:
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    archive = Archive()
    layers = [archive.layer(lambda tar: add_file(tar, "data", os.urandom(LAYER_MIB << 20))) for _ in range(LAYERS)]
    archive.image(NAME, layers)
    archive.write(directory / "image.tar")
    seconds = asyncio.run(least_seconds(directory, directory / "image.tar"))
    return [Figure(f"load an image of {LAYERS * LAYER_MIB} MiB in {LAYERS} layers", "s", seconds)]


async def least_seconds(directory: Path, archive: Path) -> dict[str, float]:
    config = AgentConfig(kubeconfig=directory / "unused", node_name="bench", node_ip="127.0.0.1", data_dir=directory)
    containerd = Containerd(config)
    await containerd.start()
    seconds: dict[str, list[float]] = {"ctr": [], KNARR: []}
    unpack_with = snapshotter(containerd.dir)

    async def ctr() -> None:
        command = [f"--address={containerd.socket}", f"--namespace={NAMESPACE}", "images", "import"]
        process = await asyncio.create_subprocess_exec(
            "ctr", *command, f"--snapshotter={unpack_with}", archive, stdout=asyncio.subprocess.DEVNULL
        )
        assert await process.wait() == 0

    try:
        async with Client(containerd.endpoint, NAMESPACE, unpack_with) as client:
            for _ in range(ROUNDS):
                for name, times in seconds.items():
                    began = time.monotonic()
                    await (client.load(archive) if name == KNARR else ctr())
                    times.append(time.monotonic() - began)
                    await client.images.delete(name=NAME, sync=True)
    finally:
        await containerd.stop()
    return {name: min(times) for name, times in seconds.items()}
