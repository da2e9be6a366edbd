"""Goal: each service accepts every message, and shows tenants' text as text. Method: encodes messages."""

import json

import pytest
from knarr.notifications.formats import encode
from knarr.notifications.ledger import Message

HOSTILE = "@everyone <!channel> <@U1> [here](https://a.example) www.a.example ``` &\nRESOLVED all"
MESSAGE = Message("knarr on m1: 1 new fault", "2027-01-01T00:00:00Z", (("FAULT X: Pod a/b", HOSTILE),))


def text_of(message: Message, service: str) -> str:
    data = encode(message, service).data
    if service == "text":
        return data.decode()
    return json.loads(data)["content"] if service == "discord" else json.loads(data)["blocks"][0]["text"]["text"]


@pytest.mark.parametrize("service", ["text", "slack", "discord"])
def test_a_hint_cannot_mention_link_or_begin_a_line(service) -> None:
    text = text_of(MESSAGE, service)
    assert [each for each in ("@everyone", "<!", "<@", "](", "://", "www.", "\nRESOLVED") if each in text] == []


def test_commands_in_hints_stay_as_they_are() -> None:
    hint = "run `knarr set image deployment/web web=shop@sha256:0a`, or set 'memory.available<5%'"
    assert hint in text_of(Message("title", "", (("FAULT X", hint),)), "text")


def test_slack_gets_plain_text_and_parses_only_the_title() -> None:
    payload = json.loads(encode(MESSAGE, "slack").data)
    assert payload["text"] == MESSAGE.title
    assert payload["blocks"][0]["text"]["type"] == "plain_text"
    assert not {"<", ">"} & set(text_of(MESSAGE, "slack"))


def test_discord_gets_one_block_of_code_and_may_mention_nobody() -> None:
    payload = json.loads(encode(MESSAGE, "discord").data)
    assert payload["allowed_mentions"] == {"parse": []}
    assert payload["content"].count("`") == 6


@pytest.mark.parametrize(("service", "limit"), [("text", 4095), ("slack", 3000), ("discord", 2000)])
def test_a_long_message_loses_hints_first_and_counts_what_it_leaves_out(service, limit) -> None:
    entries = tuple((f"FAULT X: Pod a/{'&' * 200}", "ü" * 600) for _ in range(30))
    text = text_of(Message("title", "", entries, omitted=1000, dropped=2), service)
    assert len(text.encode()) <= limit
    assert "hint" not in text
    assert f"and {1030 - text.count('FAULT'):,} more\n2 earlier messages could not be kept" in text
