"""Colour appears on a terminal only, and not if the user has turned it off."""

import io

import pytest
from knarr.kits.text.color import paint


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(
    ("stream", "environment", "expected"),
    [
        (Terminal(), {}, "\x1b[31mdown\x1b[0m"),
        (Terminal(), {"NO_COLOR": ""}, "\x1b[31mdown\x1b[0m"),
        (Terminal(), {"NO_COLOR": "1"}, "down"),
        (Terminal(), {"TERM": "dumb"}, "down"),
        (io.StringIO(), {}, "down"),
        (None, {}, "down"),
    ],
)
def test_only_a_terminal_gets_color(monkeypatch, stream, environment, expected):
    for name, value in ({"NO_COLOR": "", "TERM": "xterm"} | environment).items():
        monkeypatch.setenv(name, value)
    assert paint("down", "red", stream) == expected
