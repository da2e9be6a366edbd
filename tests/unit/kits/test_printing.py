"""Goal: no text that a command prints can control a terminal, or pass for one of knarr's own lines."""

import pytest
from knarr.cluster.refusal import Refusal
from knarr.compose.keys import Report
from knarr.kits.text.printing import echo, escape_document, join_lines, print_data

HOSTILE = "a\x1b]0;title\x07\x9b2J\r\x7f\u202e\udc9b"
ESCAPED = r"a\x1b]0;title\x07\x9b2J\r\x7f\u202e\udc9b"


def test_messages_have_no_control_characters(capsys):
    echo(HOSTILE)
    echo(HOSTILE, err=True, nl=False)
    assert capsys.readouterr() == (ESCAPED + "\n", ESCAPED)


@pytest.mark.parametrize("text", ["größe\u00a05", "日本\u3000語", "می\u200cخواهم", "👩\u200d💻", "a\tb\nc", "C:\\new"])
def test_ordinary_text_is_printed_unchanged(text, capsys):
    echo(text)
    assert capsys.readouterr().out == text + "\n"


def test_colours_are_added_after_escaping(capsys):
    echo("\x1b[8m", painter=lambda text, _: f"\x1b[1m{text}")
    assert capsys.readouterr().out == "\x1b[1m\\x1b[8m\n"


def test_data_is_printed_exactly(capsys):
    print_data("\x1b\r\x9b", nl=False)
    assert capsys.readouterr().out == "\x1b\r\x9b"


def test_a_value_cannot_begin_a_line_of_a_report():
    assert join_lines(["name: a\nerror: forged", "end"]) == "name: a\\nerror: forged\nend"


def test_every_string_of_a_document_is_escaped():
    assert escape_document({"a": [{"b": HOSTILE}, 1, None]}) == {"a": [{"b": ESCAPED}, 1, None]}


def test_a_value_cannot_add_a_hint_to_an_error():
    assert Refusal("bad a\nhint: run this", "fix it").text() == "error: bad a\n  hint: run this\nhint: fix it"


def test_a_value_of_a_compose_file_cannot_add_an_error():
    with pytest.raises(Refusal) as raised:
        Report(refusals={"key a\nb": "remove a\nb"}).raise_refusals()
    assert raised.value.text() == "error: key a\\nb\nhint: remove a\\nb"
