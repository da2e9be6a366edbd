"""Runs an API server without knarr's extras. The parts that KNARR_ENVTEST chooses run beside it."""

import dataclasses
import resource
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from knarr.apiserver import ApiServer, Options
from knarr.cluster.refusal import Refusal
from knarr.errors import OpenError
from knarr.testing.envtest.parts import Parts
lazy from knarr.cluster.assembly import write_kubeconfig
lazy from knarr.testing.envtest.workers import run_workers

_OPEN_FILES: Final = 10_240  # The most that macOS allows. Its default is 256.


class ControlPlane(NamedTuple):
    server: ApiServer
    check: Callable[[], None]  # Raises the error that has stopped the controllers, if there is one.


@contextmanager
def control_plane(options: Options, parts: Parts, kubeconfig: Path | None = None) -> Iterator[ControlPlane]:
    """Start the control plane, and yield once all parts are ready. Raises Refusal.

    The server opens a port only if controllers run or `kubeconfig` is given. It then picks a free loopback port.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError):  # Raised if the hard limit is lower than the requested limit.
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, _OPEN_FILES), hard))
    options = dataclasses.replace(
        options,
        fsync=False,
        bare=True,
        settings={"disable": ("dns", "local-path", "log-store", "metrics")},
        listens=False,
        schedules=parts.scheduler,
        controllers_in_process=bool(parts.controllers),
    )
    with ExitStack() as cleanup:
        try:
            server = ApiServer.open(options)
            cleanup.callback(server.stop)
            server.start(options)
        except (OpenError, ValueError) as error:
            raise Refusal(str(error)) from None
        plane, pki = ControlPlane(server, lambda: None), Path(options.pki_dir)
        if parts.controllers or kubeconfig:
            server.port = server.gateway.serve("127.0.0.1", 0, pki / "apiserver.crt", pki / "apiserver.key")
            kubeconfig = kubeconfig or pki / "admin.conf"
            write_kubeconfig(pki.parent, server.port, kubeconfig)
            if parts.controllers:
                plane = ControlPlane(server, cleanup.enter_context(run_workers(server, kubeconfig, pki, parts)))
        yield plane
