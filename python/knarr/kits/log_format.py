"""The format of knarr's logs: a time, a constant message, and fields."""

import json
import logging
import sys
import time

from knarr.kits.text.printing import escape_line
lazy from knarr._core import set_log_level

LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
RECORD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}


class _MessageWithFields(str):
    """A log message that compares equal to its constant text, but is printed with its fields."""

    fields: tuple[str, ...] = ()

    def __str__(self) -> str:
        return " ".join([self, *self.fields])


def library_logger(name: str) -> logging.Logger:
    """A logger for code that runs in users' programs. Its messages show their fields with any formatter."""
    logger = logging.getLogger(name)
    logger.addFilter(_add_fields_to_message)
    return logger


def _add_fields_to_message(record: logging.LogRecord) -> bool:
    if not record.args:
        record.msg = message = _MessageWithFields(record.msg)
        message.fields = _fields_of(record)
    return True


def _fields_of(record: logging.LogRecord) -> tuple[str, ...]:
    attributes = vars(record).items()
    return tuple(f"{key}={quote_if_needed(value)}" for key, value in attributes if key not in RECORD_ATTRIBUTES)


class FieldFormatter(logging.Formatter):
    """A constant message followed by its fields: `watch expired resource=pods`.

    Messages, fields and exceptions may contain users' text. So control characters are escaped, and the lines of a
    traceback are indented. As a result, an unindented line is always the start of a new record.
    """

    def formatMessage(self, record: logging.LogRecord) -> str:
        fields = () if isinstance(record.msg, _MessageWithFields) else _fields_of(record)
        return escape_line(" ".join([super().formatMessage(record), *fields]))

    def format(self, record: logging.LogRecord) -> str:
        return "\n  ".join(map(escape_line, super().format(record).split("\n")))


def quote_if_needed(value: object) -> str:
    """A field's value, in quotes if it would not read as one word."""
    text = str(value)
    return json.dumps(text, ensure_ascii=False) if not text or any(c.isspace() or c in '"=' for c in text) else text


def line_formatter() -> FieldFormatter:
    formatter = FieldFormatter("%(asctime)s.%(msecs)03dZ %(levelname)s %(name)s %(message)s", "%Y-%m-%dT%H:%M:%S")
    formatter.converter = time.gmtime
    return formatter


def log_to_stderr(level: str = "info") -> None:
    """Log in this format, unless the program has configured logging itself."""
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(line_formatter())
    logging.basicConfig(level=LEVELS[level], handlers=[handler])


def set_python_level(level: str) -> None:
    """Set Python's log level to one of LEVELS.

    The debug lines of libraries stay off, because they might contain credentials.
    """
    logging.getLogger().setLevel(max(LEVELS[level], logging.INFO))
    logging.getLogger("knarr").setLevel(LEVELS[level])


def set_level(level: str) -> None:
    """Set the level of Python and of the core."""
    set_python_level(level)
    set_log_level(level)
