"""Goal: users' text cannot add a record to the log of a role, or control the terminal that shows it."""

import logging

import pytest
from knarr.kits.log_format import FieldFormatter

FORGED = "x\n2030-01-01T00:00:00.000 INFO forged\r\x1b[2J\x85\u2028"


def formatted(**fields: object) -> str:
    return FieldFormatter("%(levelname)s %(message)s").format(logging.makeLogRecord({"levelname": "INFO", **fields}))


@pytest.mark.parametrize("fields", [{"msg": FORGED}, {"msg": "%s", "args": (FORGED,)}, {"msg": "m", "pod": FORGED}])
def test_a_record_is_one_printable_line(fields: dict[str, object]) -> None:
    text = formatted(**fields)
    assert text.isprintable() and r"x\n2030" in text


def test_ordinary_text_is_unchanged() -> None:
    assert formatted(msg="ünï failed", pod="a/b", error="no such pod") == 'INFO ünï failed pod=a/b error="no such pod"'


def test_the_lines_of_an_exception_are_indented() -> None:
    first, *rest = formatted(msg="failed", pod="p", exc_info=(ValueError, ValueError(FORGED), None)).splitlines()
    assert first == "INFO failed pod=p"
    assert len(rest) == 2 and all(line.startswith("  ") and line.isprintable() for line in rest)
