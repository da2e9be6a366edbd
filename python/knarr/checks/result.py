"""The result of a check."""

from typing import Literal, NamedTuple

from knarr.conventions.faults import Finding, is_lasting


class Result(NamedTuple):
    status: Literal["ok", "warning", "error"]
    message: str
    fix: str = ""  # The command or step that solves the problem.
    fatal: bool = False  # The roles cannot even start with this error.
    finding: Finding | None = None  # The fault as a Finding, if other commands report it too.


def ok(message: str) -> Result:
    return Result("ok", message)


def warning(message: str, fix: str) -> Result:
    """A problem that may break a feature, but does not prevent a start."""
    return Result("warning", message, fix)


def error(message: str, fix: str) -> Result:
    """A problem that breaks pods. It stops only the first start of a host."""
    return Result("error", message, fix)


def fatal(message: str, fix: str) -> Result:
    """A problem that keeps the roles from running. It stops every start."""
    return Result("error", message, fix, fatal=True)


def from_finding(finding: Finding) -> Result:
    message = ": ".join((finding.message, "; ".join(finding.evidence))) if finding.evidence else finding.message
    return Result("error" if is_lasting(finding) else "warning", message, finding.hint, finding=finding)
