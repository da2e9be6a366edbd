"""Headless Chromium and a running `knarr dashboard`, for the dashboard's tests."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, sync_playwright

from tests.support.programs import Unavailable

# The browser contacts nothing by itself, and resolves no name.
FLAGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--no-first-run",
    "--no-proxy-server",
)
START_MILLISECONDS_MAX = 300_000


@contextmanager
def chromium() -> Iterator[Browser]:
    """The browser that CHROMIUM names, or the one in PATH. Raises Unavailable."""
    program = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("chromium-browser")
    if not program:
        raise Unavailable("Chromium is missing: install it, or name it in CHROMIUM")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=FLAGS, timeout=START_MILLISECONDS_MAX)
        try:
            yield browser
        finally:
            browser.close()


@contextmanager
def dashboard(kubeconfig: Path) -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """Yields the URL with the token, and the process."""
    command = [str(Path(sys.executable).with_name("knarr")), "dashboard", "--kubeconfig", str(kubeconfig), "--port=0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            if not (url := process.stdout.readline().strip()):
                raise Unavailable("knarr dashboard did not start")
            yield url, process
        finally:
            process.terminate()
