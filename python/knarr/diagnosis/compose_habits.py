"""Recognizes habits from Docker Compose as the cause of a container's failure.

The same container spec could work with another image. So these checks only explain a failure that has already been
found, and never report a new one.
"""

import posixpath
import re
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.client.resources import SERVICES
from knarr.diagnosis.environment import (
    DOCKER_HOST,
    LOOPBACK_HOSTS,
    addresses,
    command_words,
    has_own_lookup,
    shell_variable,
)
from knarr.diagnosis.environment_causes import DOCKER_HOST_EVIDENCE, DOCKER_HOST_HINT, LOCALHOST_HINT, NO_SERVICE_HINT
from knarr.diagnosis.inquiry import Inquiry
from knarr.diagnosis.reader import MISSING
from knarr.kits.objects import at, namespace_of

_LINE_LENGTH_MAX: Final = 1024
_WORDS_MAX: Final = 50
_SHELLS: Final = ("sh", "bash", "ash", "dash", "zsh")
_OPERATORS: Final = ("&&", "||", "|", ">", ">>", "2>&1")
_ARGS_HINT: Final = "`command` replaces the image's entry point; what Compose calls `command` belongs in `args`"
_SPLIT_HINT: Final = "make each word of the command an item of its list; it is not split at spaces"
_SHELL_HINT: Final = "no shell runs it: write `command: [sh, -c, COMMAND]`"
_REFUSED: Final = re.compile(r"refused|can(no|')t connect|could not connect|failed to connect", re.IGNORECASE)
_LOOPBACK: Final = re.compile(r"\blocalhost\b|\b127\.0\.0\.1\b")
_ERROR: Final = re.compile(r"(Error|Exception|error|fatal|panic):|\b(ERROR|FATAL)\b")
_REJECTS_ROOT: Final = re.compile(r'"root" execution|run \w+ as root|running as root is not', re.IGNORECASE)
_SERVICE_LINK: Final = re.compile(r"tcp://\d+\.\d+\.\d+\.\d+:\d+")
_HOST: Final = r"([a-z][-a-z0-9]{0,62})"
#: Matches the errors that common clients print when they fail to resolve a single-label host name.
_UNKNOWN_HOST: Final = re.compile(
    r"(?:translate host name|resolve host(?::|(?= '))|bad address|unknown (?:mysql )?server host|ENOTFOUND|EAI_AGAIN"
    r"|UnknownHostException:|failed to resolve(?= ')|getaddrinfo for|host not found in upstream|dial tcp: lookup"
    rf"""|Error -[23] connecting to) ["']?{_HOST}(?![-\w]|\.\w)""",
    re.IGNORECASE,
)
_LOOKUP_FAILED: Final = re.compile(
    r"name or service not known|failure in name resolution|name does not resolve", re.IGNORECASE
)


class Explanation(NamedTuple):
    evidence: str
    hint: str
    is_certain: bool = True  # If False, the usual hint is shown as well.


def start_hint(container: Object, report: str) -> str:
    """What to do about the runtime's report that the container cannot start."""
    program = next(iter(container.get("command") or ()), "")
    if re.search(r'exec: "[^" ]+ |executable file `[^` ]+ ', report):
        return _SPLIT_HINT
    if re.search(r"exec: .*(not found|no such file|permission denied)|executable file `", report):
        if program.startswith("-"):
            return _ARGS_HINT
        hint = "correct the command: it must be an executable file in the image"
        return f"{hint}; {_ARGS_HINT}" if program else hint
    if "not a directory" in report and container.get("volumeMounts"):
        return "a volume is a directory, and cannot be mounted over a file: mount one of its files with subPath"
    return "check the container's command, workingDir, volumeMounts and limits"


def probe_hint(settings: Object) -> str:
    """The hint for a failing probe that is written like a Compose health check; "" for any other probe."""
    words = at(settings, "exec", "command") or [""]
    if words[0] == "CMD":
        return "remove CMD from the probe's command; only Compose has it"
    if words[0] == "CMD-SHELL":
        return "write `sh, -c` in the probe's command instead of CMD-SHELL; only Compose has it"
    if at(settings, "httpGet", "host") in LOOPBACK_HOSTS or at(settings, "tcpSocket", "host") in LOOPBACK_HOSTS:
        return "remove the probe's `host`: the node runs the probe, so localhost is not the pod"
    return _SPLIT_HINT if " " in words[0] else ""


async def explain_exit(inquiry: Inquiry, pod: Object, container: Object, logs: Sequence[str]) -> Explanation | None:
    lines = [line[:_LINE_LENGTH_MAX] for line in logs]
    if _cannot_resolve_docker_host(pod, lines):
        return Explanation(DOCKER_HOST_EVIDENCE, DOCKER_HOST_HINT, is_certain=False)
    if host := await _host_without_service(inquiry, pod, container, lines):
        return Explanation(f"it cannot look up {host}, and its namespace has no Service of that name", NO_SERVICE_HINT)
    return next(chain(_environment_mistakes(pod, container, lines), _command_mistakes(container, lines)), None)


def _cannot_resolve_docker_host(pod: Object, lines: list[str]) -> bool:
    failures = (line for line in lines if _LOOKUP_FAILED.search(line) or _UNKNOWN_HOST.search(line.replace(".", "-")))
    return any(DOCKER_HOST in line for line in failures) and not has_own_lookup(pod["spec"], DOCKER_HOST)


async def _host_without_service(inquiry: Inquiry, pod: Object, container: Object, lines: list[str]) -> str:
    hosts = [match[1] for match in map(_UNKNOWN_HOST.search, lines) if match]
    if not hosts and any(map(_LOOKUP_FAILED.search, lines)):
        hosts = [each.host for each in addresses(container) if each.is_database and each.host != DOCKER_HOST]
    for host in hosts[:3]:
        service = await inquiry.reader.get(SERVICES, host.lower(), namespace_of(pod), optional=True)
        if service is MISSING and host not in LOOPBACK_HOSTS and not has_own_lookup(pod["spec"], host):
            return host
    return ""


def _environment_mistakes(pod: Object, container: Object, lines: list[str]) -> Iterator[Explanation]:
    refusals = [line for line in lines if _REFUSED.search(line)]
    if refusals and len(pod["spec"]["containers"]) == 1 and not pod["spec"].get("hostNetwork"):
        local = [each for each in addresses(container) if each.is_database and each.host in LOOPBACK_HOSTS]
        if local:
            yield Explanation(
                f"its variable {local[0].variable} names {local[0].host}", LOCALHOST_HINT, is_certain=False
            )
        elif _ends_with_local_refusal(lines):
            yield Explanation("its log shows a failed connection to localhost", LOCALHOST_HINT, is_certain=False)
    is_linked = pod["spec"].get("enableServiceLinks", True) and not refusals
    if is_linked and any(_SERVICE_LINK.search(line) and re.search("(?i)port|int|invalid", line) for line in lines):
        evidence = "for each Service, a pod gets a variable such as DB_PORT=tcp://ADDRESS:PORT, and its log shows one"
        yield Explanation(evidence, "set that variable yourself, or add `enableServiceLinks: false` to the pod")


def _ends_with_local_refusal(lines: list[str]) -> bool:
    """Whether the log has a refused connection to localhost, and no error of another kind after it."""
    for line in reversed(lines):
        if _REFUSED.search(line):
            if _LOOPBACK.search(line):
                return True
        elif _ERROR.search(line):
            return False
    return False


def _command_mistakes(container: Object, lines: list[str]) -> Iterator[Explanation]:
    words = [word[:_LINE_LENGTH_MAX] for word in command_words(container)[:_WORDS_MAX]]
    if container.get("command") and any(map(_REJECTS_ROOT.search, lines)):
        yield Explanation("it has a `command`, so the image's entry point does not switch the user", _ARGS_HINT)
    if len(words) > 3 and posixpath.basename(words[0]) in _SHELLS and words[1] == "-c" and not {" ", "$"} & {*words[2]}:
        hint = 'write the whole command as one item: `command: [sh, -c, "PROGRAM ARGUMENTS"]`'
        yield Explanation("its shell runs only the first item after -c, without the others", hint)
    if any(posixpath.basename(word) in _SHELLS for word in words):
        return
    for word in words:
        is_logged = any(word in line for line in lines)
        if word in _OPERATORS and (is_logged or container.get("command")):
            yield Explanation(f"its program gets {word} as an argument", _SHELL_HINT)
        elif (name := shell_variable(word)) and any(f"${name}" in line or f"${{{name}" in line for line in lines):
            hint = "write $(NAME) for a variable of the container, or use a shell: `command: [sh, -c, COMMAND]`"
            yield Explanation("a variable in its arguments is not filled in", hint)
        elif " " in word and is_logged and container.get("args") == [word] and not container.get("command"):
            yield Explanation("its args are one item with spaces, which its log shows", _SPLIT_HINT)
