"""The stand-in for kube-apiserver."""

import gc
import os
import time
from collections.abc import Callable
lazy import dataclasses
lazy import shutil
lazy from pathlib import Path

from knarr.cluster.refusal import Refusal
from knarr.testing.envtest.etcd import fetch_data_directory
from knarr.testing.envtest.flags import Flags
from knarr.testing.envtest.process import PARENT_POLL_SECONDS, remove_abandoned, run_stand_in
lazy from knarr.kits.log_format import log_to_stderr
lazy from knarr.testing.envtest.control_plane import control_plane
lazy from knarr.testing.envtest.credentials import Credentials
lazy from knarr.testing.envtest.parts import chosen_parts
lazy from knarr.testing.envtest.server_flags import read_address, read_options


def main() -> None:
    gc.disable()  # Startup creates almost no garbage, so collecting would waste time.
    run_stand_in(_serve)


def _serve(flags: Flags, is_suite_running: Callable[[], bool]) -> None:
    log_to_stderr("debug" if flags.number("v", 0) >= 4 else "info")
    parts, etcd = chosen_parts(), flags.http_address("etcd-servers")
    address, credentials = read_address(flags, "bind-address"), Credentials(flags)
    options = read_options(flags, address)
    flags.reject_unread()
    directory = Path(fetch_data_directory(*etcd), "knarr")
    scratch = directory / f"server-{os.getpid()}"
    options = dataclasses.replace(options, store_dir=str(directory / "store"), pki_dir=str(scratch / "pki"))
    shutil.rmtree(scratch, ignore_errors=True)
    try:
        credentials.install(scratch, for_controllers=bool(parts.controllers))
        with control_plane(options, parts) as plane:
            try:  # The port opens last, because envtest treats the first response as a sign of readiness.
                plane.server.port = plane.server.gateway.serve(address, options.port, *credentials.serving)
            except OSError as error:
                raise Refusal(f"--secure-port: cannot listen on {address}:{options.port}: {error}") from None
            except ValueError as error:
                raise Refusal(f"--cert-dir or --tls-cert-file: {error}") from None
            gc.freeze()
            gc.enable()
            while is_suite_running():
                time.sleep(PARENT_POLL_SECONDS)
                plane.check()
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
        for each in () if is_suite_running() else (directory.parent, credentials.cert_dir):
            remove_abandoned(str(each))
