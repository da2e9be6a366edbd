"""Runs iproute2 and iptables, in the network namespace of the current thread.

It does not use /sys/class/net, because that shows the network namespace in which it was mounted.
"""

import json
import subprocess
from collections.abc import Mapping
from typing import Any

from knarr.kits.system.load import stretch
from knarr.network.family import IPV4, Family

LINK = "knarr-dns"
"""The link with the cluster DNS address. Its alias is the mark of this namespace's node (`claim.py`)."""
COMMAND_SECONDS_MAX = 60


class CannotStart(OSError):
    """A program could not be started. A missing program raises FileNotFoundError instead."""


def run(
    *command: str, stdin: str = "", environment: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a program and capture its output. Raises OSError if it is not installed or times out."""
    try:
        return subprocess.run(
            command,
            input=stdin,
            env=environment,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
            timeout=stretch(COMMAND_SECONDS_MAX),
        )
    except subprocess.TimeoutExpired as error:
        raise OSError(f"`{' '.join(command)}` did not end within {error.timeout:.0f} s") from None
    except FileNotFoundError:
        raise
    except OSError as error:
        raise CannotStart(error.errno, f"cannot start {command[0]}: {error.strerror}") from None


def iptables(*arguments: str, family: Family = IPV4) -> subprocess.CompletedProcess[str]:
    """Run iptables. The exit code is 127 if it is not installed."""
    try:
        return run(family.iptables, "-w", *arguments)
    except FileNotFoundError as error:
        return subprocess.CompletedProcess(arguments, 127, "", str(error))


def ip(*arguments: str, tolerate: str = "") -> None:
    """Run `ip`. Raises OSError with its message, unless the message contains `tolerate`."""
    done = run("ip", *arguments)
    if done.returncode and not (tolerate and tolerate in done.stderr):
        raise OSError(f"ip {' '.join(arguments)}: {done.stderr.strip()}")


def list_links(*arguments: str) -> list[dict[str, Any]]:
    """Links as in the output of `ip link`; empty if there is none with that name."""
    return ip_json("link", *arguments)


def run_batch(tool: str, lines: list[str]) -> None:
    """Run all lines in one process of `ip` or `bridge`. It continues after errors, and then raises OSError."""
    if not lines:
        return
    done = run(tool, "-force", "-batch", "-", stdin="\n".join(lines) + "\n")
    if done.returncode:
        raise OSError(f"{tool}: {'; '.join(done.stderr.split(chr(10))).strip('; ')}")


def read_ip_json(*arguments: str) -> list[dict[str, Any]]:
    """Like `ip_json`, for a query that always has a result. Raises OSError if it fails."""
    done = run("ip", "-json", *arguments)
    if done.returncode:
        raise OSError(f"ip {' '.join(arguments)}: {done.stderr.strip()}")
    return _entries(done.stdout)


def ip_json(*arguments: str, tool: str = "ip") -> list[dict[str, Any]]:
    """The output of ip or bridge; empty if it fails, for example because the name does not exist."""
    done = run(tool, "-json", *arguments)
    return [] if done.returncode else _entries(done.stdout)


def _entries(output: str) -> list[dict[str, Any]]:
    return [each for each in json.loads(output.strip() or "[]") if each]
