"""kubectl proxy: gives programs on this machine access to the API server."""

import sys
from pathlib import Path
lazy import asyncio

from knarr.kits.system.presence import is_dir
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.session import Session
lazy from knarr.client.tunnel import Tunnel
lazy from knarr.kubectl.proxy.server import ProxyServer, RequestFilter, compile_patterns, run

_KEEPALIVE_SECONDS = 15.0  # Go's default, which kubectl uses for --keepalive=0


def _proxy(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.unix_socket and flags.is_given("port"):
        raise CommandError("cannot set --unix-socket and --port at the same time")
    files = Path(flags.www) if flags.www else None
    if files is not None and not is_dir(files):
        raise CommandError(f"--www: {files} is not a folder")
    if flags.disable_filter:
        session.warn("Warning: without the filter, every page in a browser on this machine can use your cluster")
    elif not flags.reject_paths or not flags.reject_methods:
        session.warn("Warning: an empty --reject-paths or --reject-methods rejects nothing")
    accepted = RequestFilter(
        compile_patterns(flags.accept_paths),
        compile_patterns(flags.accept_hosts),
        compile_patterns(flags.reject_paths),
        compile_patterns(flags.reject_methods),
    )

    def started(address: str) -> None:
        session.say(f"Starting to serve on {address}")
        sys.stdout.flush()

    async def serve() -> None:
        upstream = Tunnel(session.connection, keepalive_seconds=flags.keepalive or _KEEPALIVE_SECONDS)
        server = ProxyServer(
            upstream,
            None if flags.disable_filter else accepted,
            api_prefix=_normalize_prefix(flags.api_prefix),
            server_path=upstream.path if flags.append_server_path else "",
            files=files,
            static_prefix=_normalize_prefix(flags.www_prefix),
        )
        await run(server, flags.address, flags.port, started, flags.unix_socket)

    asyncio.run(serve())


def _normalize_prefix(text: str) -> str:
    return f"/{text.strip('/')}/".replace("//", "/")


COMMAND = Command(
    usage="[--port PORT] [--www FOLDER] [flags]",
    help="Serve the API on a local port, with your credentials. Only requests that pass the filter are let through.",
    run=_proxy,
    flags=(
        Flag("port", "The port to listen on. 0: any free one.", default=8001, short="p"),
        Flag("address", "The IP address to listen on.", "127.0.0.1"),
        Flag("unix-socket", "Listen on this Unix socket, which only you may use, instead of a port.", short="u"),
        Flag("api-prefix", "Where the API begins.", "/"),
        Flag("www", "Also serve the files of this folder.", short="w"),
        Flag("www-prefix", "Where the files of --www begin.", "/static/", short="P"),
        Flag("accept-hosts", "Regular expressions for the Host header.", r"^localhost$,^127\.0\.0\.1$,^\[::1\]$"),
        Flag("accept-paths", "Regular expressions for paths.", "^.*"),
        Flag("reject-paths", "Paths that are refused all the same.", "^/api/.*/pods/.*/exec,^/api/.*/pods/.*/attach"),
        Flag("reject-methods", "Methods that are refused.", "^$"),
        Flag("disable-filter", "Let everything through. Dangerous.", default=False),
        Flag("keepalive", "The time between TCP keep-alive probes to the server. 0: 15s. Negative: none.", default=0.0),
        Flag("append-server-path", "Put the path of the server's URL before each request's.", default=False),
    ),
)
