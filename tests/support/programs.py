"""The programs that knarr is compared and tested with. tests/programs/get.sh installs those that are missing."""

import os
import subprocess
import sys
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
KNARR, KUBERNETES = "knarr", "Kubernetes"


class Unavailable(Exception):
    """Something cannot run on this machine. The message says why."""


@cache
def program(name: str) -> Path:
    """A program of Kubernetes or etcd. Raises CalledProcessError if it cannot be installed."""
    return printed_path("tests/programs/get.sh", name)


def refuse_quick_builds() -> None:
    """From now on, this process and its children get no program that was built with QUICK_BUILD."""
    os.environ["OPTIMIZED_ONLY"] = "1"
    if (etcd := os.environ.get("ETCD")) and Path(etcd).resolve().parent.name.endswith("-quick"):
        del os.environ["ETCD"]


@cache
def go() -> Path:
    return printed_path("tests/programs/go.sh")


def python_with(name: str, *requirements: str) -> Path:
    """The interpreter of the virtual environment .cache/NAME, which has these packages."""
    environment = ROOT / ".cache" / name
    python = environment / "bin" / "python"
    if not python.exists():
        subprocess.run([sys.executable, "-m", "venv", environment], check=True)
    subprocess.run([python, "-m", "pip", "install", "--disable-pip-version-check", "-q", *requirements], check=True)
    return python


def printed_path(script: str, *arguments: str) -> Path:
    done = subprocess.run(["sh", ROOT / script, *arguments], stdout=subprocess.PIPE, text=True, check=True)
    return Path(done.stdout.strip())
