"""What a check finds."""

from __future__ import annotations

from typing import Literal, NamedTuple


class Result(NamedTuple):
    """fix: the command or step that solves a problem. fatal: whether the roles cannot even start with this error."""

    status: Literal["ok", "warning", "error"]
    message: str
    fix: str = ""
    fatal: bool = False


def ok(message: str) -> Result:
    return Result("ok", message)


def warning(message: str, fix: str) -> Result:
    """Something may not work."""
    return Result("warning", message, fix)


def error(message: str, fix: str) -> Result:
    """Pods will not work properly. It stops the first start of a host, but no later one."""
    return Result("error", message, fix)


def fatal(message: str, fix: str) -> Result:
    """The roles cannot run. It stops every start."""
    return Result("error", message, fix, fatal=True)
