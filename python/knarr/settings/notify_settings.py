"""Checks `notify-url`, `notify-command` and `heartbeat-url`. No message repeats a value, because each may be secret."""

import os
import re
from typing import Final, Literal
lazy import shlex
lazy import shutil
lazy from urllib.parse import SplitResult, urlsplit

from knarr.cluster.refusal import Refusal

Service = Literal["slack", "discord", "text"]

_URL_HINT: Final = "use https://HOST/PATH, or none to switch it off"
_SHELL_OPERATOR: Final = r"\|\|?|&&?|;|[0-9]?[<>].*"


def service_of(url: SplitResult) -> Service:
    """The message format that a URL needs. ntfy takes plain text."""
    host = (url.hostname or "").removesuffix(".")
    if host in ("hooks.slack.com", "hooks.slack-gov.com"):
        return "slack"
    return "discord" if re.fullmatch(r"(\w+\.)?discord(app)?\.com", host) else "text"


def check_notify_url(text: str) -> None:
    url = _parse_url("--notify-url", text)
    service = service_of(url)
    if service == "slack" and not re.fullmatch(r"/services(/\w+){3}/?", url.path):
        raise Refusal(
            "--notify-url is not an incoming webhook of Slack", "use https://hooks.slack.com/services/TEAM/BOT/TOKEN"
        )
    if service == "discord" and not re.fullmatch(r"/api(/v[0-9]+)?/webhooks/[0-9]+/[-\w]+/?", url.path):
        raise Refusal("--notify-url is not a webhook of Discord", "use https://discord.com/api/webhooks/ID/TOKEN")
    if url.hostname == "ntfy.sh" and not re.fullmatch(r"/[-\w]{1,64}", url.path):
        raise Refusal("--notify-url names no topic of ntfy", "use https://ntfy.sh/TOPIC, with letters, digits, - and _")
    if service != "text" and url.scheme != "https":
        raise Refusal("--notify-url would send its token unencrypted", "begin it with https://")


def check_heartbeat_url(text: str) -> None:
    _parse_url("--heartbeat-url", text)


def _parse_url(flag: str, text: str) -> SplitResult:
    if not re.match("(?i)https?://", text):
        raise Refusal(f"{flag} does not begin with https:// or http://", _URL_HINT)
    if not re.fullmatch(r"[!-~]+", text) or re.search(r'["<>\\{}#]', text):
        hint = "remove spaces, quotes and variables, and percent-encode other special characters, such as %23 for #"
        raise Refusal(f"{flag} has a character that does not belong in such a URL", hint)
    try:
        url = urlsplit(text)
        is_valid = url.port != 0 and re.fullmatch(r"([-\w]{1,63}\.)*[-\w]{1,63}\.?|[0-9a-f:.]*:.*", url.hostname or "")
    except ValueError:
        is_valid = False
    if not is_valid:
        raise Refusal(f"{flag} has no valid host and port", f"{_URL_HINT}; in a password, write %2F for /")
    return url


def parse_command(text: str) -> list[str]:
    """The program and its arguments. Quotes work as in a shell, but no shell runs. Raises Refusal."""
    try:
        words = shlex.split(text)
    except ValueError:
        raise Refusal("--notify-command has a quote or a backslash without an end", "complete it") from None
    if not words or not words[0] or "\0" in text:
        raise Refusal("--notify-command names no program", "name one, or use none to switch it off")
    if any(re.fullmatch(_SHELL_OPERATOR, word) for word in shlex.split(text, posix=False)):
        raise Refusal("--notify-command is not run by a shell", "name a script, or write sh -c 'COMMAND'")
    if "/" in words[0] and not os.path.isabs(words[0]):
        raise Refusal("--notify-command does not begin with an absolute path or a program's name", "begin it with /")
    return words


def find_program(command: str) -> str | None:
    return shutil.which(parse_command(command)[0])


def require_program(command: str) -> None:
    if find_program(command) is None:
        hint = "install it, or give its absolute path; a script needs chmod +x"
        raise Refusal("the program of --notify-command is not there, or not executable", hint)
