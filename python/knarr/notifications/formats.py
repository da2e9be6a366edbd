"""Encodes a message for each service.

Messages contain names that tenants choose, so no text may turn into an @-mention, a link or formatting.

Sources: ntfy's "Publishing", Slack's "Text object", and Discord's "Execute Webhook".
"""

import json
import re
from collections.abc import Callable
from typing import Final, NamedTuple

from knarr.kits.text.printing import escape_line
from knarr.kits.text.wording import format_count
from knarr.notifications.ledger import Message
from knarr.settings.notify_settings import Service

TEXT_BYTES_MAX: Final = 4000  # ntfy turns a message of 4,096 bytes or more into an attachment.
SLACK_LENGTH_MAX: Final = 3000
DISCORD_LENGTH_MAX: Final = 2000
_DISCORD_SUPPRESS_EMBEDS: Final = 1 << 2
_JSON: Final = "application/json"
#: A command may pass plain text on to a chat service, which would interpret this markup.
_MARKUP: Final = (
    (r"://", "[:]//"),
    (r"(?i)\bwww\.", "www[.]"),
    (r"(?<![\w.])@(?=\w)|@(?=everyone|here|channel|all\b|room\b)", "(at)"),
    (r"<(?=[!@#/A-Za-z])", "< "),
    (r"\]\(", "] ("),
)


class Body(NamedTuple):
    content_type: str
    data: bytes


def encode(message: Message, service: Service) -> Body:
    if service == "slack":
        text = _shorten_to_fit(message, SLACK_LENGTH_MAX, _escape_for_slack)
        section = {"type": "section", "text": {"type": "plain_text", "text": text, "emoji": False}}
        # Phones show the top-level `text`, and Slack interprets markup in it. So put only the title there, because the
        # title contains no text from the cluster.
        payload = {"text": message.title, "blocks": [section], "unfurl_links": False, "unfurl_media": False}
        return Body(_JSON, json.dumps(payload).encode())
    if service == "discord":
        block = "```\n{}\n```"
        text = _shorten_to_fit(message, DISCORD_LENGTH_MAX - len(block), lambda line: line.replace("`", "'"))
        payload = {"content": block.format(text), "allowed_mentions": {"parse": []}, "flags": _DISCORD_SUPPRESS_EMBEDS}
        return Body(_JSON, json.dumps(payload).encode())
    return Body("text/plain; charset=utf-8", f"{_shorten_to_fit(message, TEXT_BYTES_MAX - 1, str)}\n".encode())


def _escape_for_slack(line: str) -> str:
    return line.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")


def _shorten_to_fit(message: Message, bytes_max: int, escape: Callable[[str], str]) -> str:
    """The longest form of the message that fits.

    Hints are dropped first, starting from the end. Then entries are dropped. No line is truncated, because a truncated
    command could do harm.
    """
    entries = [(escape(_neutralize_markup(line)), escape(_neutralize_markup(hint))) for line, hint in message.entries]
    shown = hinted = len(entries)
    while True:
        lines = [message.title]
        for index, (line, hint) in enumerate(entries[:shown]):
            lines += [line, f"  hint: {hint}"] if hint and index < hinted else [line]
        if more := message.omitted + len(entries) - shown:
            lines.append(f"and {more:,} more")
        if message.dropped:
            lines.append(f"{format_count(message.dropped, 'earlier message')} could not be kept")
        text = "\n".join([*lines, f"At {message.time}. For details, run: knarr status --all"])
        if len(text.encode()) <= bytes_max or not shown:
            return text
        if hinted:
            hinted -= 1
        else:
            shown -= 1


def _neutralize_markup(text: str) -> str:
    text = escape_line(text)
    for pattern, replacement in _MARKUP:
        text = re.sub(pattern, replacement, text)
    return text
