"""A client of containerd's own API, for programs that want containers without a cluster.

    async with Client(namespace="demo") as client:
        [image] = await client.load("web.tar")
        async with client.container("web", image, ["echo", "hello"]) as container:
            process = await container.start()
            code, stdout, stderr = await process.output()

Knows images, containers and their processes, and all calls of containerd's services. Does not know pods, networks or
registries. Start reading at `client.py`. `api` is generated: the messages, and a class for each service.
"""

from knarr.kits.text.image_references import full_name

from .client import Client
from .connection import SOCKET
from .containers import Container, Process
from .errors import AlreadyExists, ArchiveError, Error, NoSpace, NotFound
from .images import Image

__all__ = [
    "SOCKET",
    "AlreadyExists",
    "ArchiveError",
    "Client",
    "Container",
    "Error",
    "Image",
    "NoSpace",
    "NotFound",
    "Process",
    "full_name",
]
