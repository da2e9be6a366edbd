"""Goal: the client side needs nothing that only Linux has. Method: runs the smoke test of the macOS wheel with those
things hidden, and searches the source for them, which also covers the code that the smoke test does not reach."""

import re
import sys
from pathlib import Path

import pytest

from tests.manual.packages import client_smoke
from tests.support import without_linux
from tests.support.clusters import ROOT, run

PACKAGE = ROOT / "python" / "knarr"
WITH_FALLBACK = {
    ("client", "socket.TCP_KEEPIDLE"),
    ("diagnosis", '"/dev/shm'),  # a path in containers, which the client never opens
    ("testing", '"/dev/shm'),
    ("testing", '"/proc/{parent}/fd/2'),
}
LINUX_ONLY = re.compile(
    "|".join(
        (
            *(rf"\b{module}\.({names})\b" for module, names in without_linux.NAMES.items()),
            r'"/(proc|sys|dev/shm)\b[^"]*',
            r"\b(ctypes|run_role)\b",
            r"(from|import) knarr\.(agent(?!\.node\.features)"
            r"|kits\.tree|kits\.system\.(process|netns)|cluster\.(child|supervision))\b",
        )
    )
)


@pytest.fixture
def site(tmp_path: Path) -> str:
    (tmp_path / "sitecustomize.py").symlink_to(without_linux.__file__)
    return str(tmp_path)


def test_the_client_side_works_without_linux(site: str) -> None:
    done = run(sys.executable, client_smoke.__file__, timeout=800, PYTHONPATH=site)
    assert (done.code, done.out) == (0, "passed on darwin\n"), done.err
    assert "Traceback" not in done.err


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("open('/proc/self/stat')", "only on Linux"),
        ("import socket; socket.socket().bind(('127.0.0.2', 0))", "only on Linux"),
        ("import os; os.pipe2", "AttributeError"),
    ],
)
def test_code_that_needs_linux_fails_when_it_is_hidden(site: str, code: str, error: str) -> None:
    assert error in run(sys.executable, "-c", code, PYTHONPATH=site).err


def test_the_client_side_names_nothing_of_linux_without_a_fallback() -> None:
    found = []
    for name in client_smoke.CLIENT_SIDE:
        top = PACKAGE / name.replace(".", "/")
        for path in top.rglob("*.py") if top.is_dir() else [top.with_suffix(".py")]:
            uses = {match[0] for match in LINUX_ONLY.finditer(path.read_text())}
            found += [f"{path}: {use}" for use in uses if (name, use) not in WITH_FALLBACK]
    assert found == []
