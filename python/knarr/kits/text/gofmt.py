"""Prints values like Go's package fmt: `%v`, `%#v`, `%q` and printf.

Values are those of JSON. An int stands for an int64, and a float for a float64.
"""

import math
import re
from collections.abc import Sequence
from typing import Any, Final

_VERB: Final = re.compile(r"%([-+# 0]*)(\d+)?(?:\.(\d*))?(.?)", re.DOTALL)
_TYPE_NAMES: Final = {bool: "bool", int: "int64", float: "float64", str: "string", dict: "map[string]interface {}"}
_ESCAPES: Final = {"\a": r"\a", "\b": r"\b", "\f": r"\f", "\n": r"\n", "\r": r"\r", "\t": r"\t", "\v": r"\v"}


def sort_keys(value: Any) -> Any:
    """A copy of a value with sorted fields, as Go writes a map in JSON."""
    if isinstance(value, dict):
        return {key: sort_keys(value[key]) for key in sorted(value)}
    return [sort_keys(each) for each in value] if isinstance(value, list) else value


def type_name(value: Any) -> str:
    if value is None:
        return "<nil>"
    return next((name for kind, name in _TYPE_NAMES.items() if isinstance(value, kind)), "[]interface {}")


def format_value(value: Any) -> str:
    """Format like `%v`: `map[a:1 b:[x y]]`."""
    match value:
        case None:
            return "<nil>"
        case bool():
            return "true" if value else "false"
        case float():
            return format_float(value)
        case dict():
            return f"map[{' '.join(f'{key}:{format_value(value[key])}' for key in sorted(value))}]"
        case list():
            return f"[{' '.join(map(format_value, value))}]"
    return str(value)


def format_go_syntax(value: Any) -> str:
    """`%#v`: the value as Go code."""
    match value:
        case None:
            return "interface {}(nil)"
        case str():
            return quoted(value)
        case dict():
            pairs = (f"{quoted(key)}:{format_go_syntax(value[key])}" for key in sorted(value))
            return f"{type_name(value)}{{{', '.join(pairs)}}}"
        case list():
            return f"{type_name(value)}{{{', '.join(map(format_go_syntax, value))}}}"
    return format_value(value)


def format_float(value: float) -> str:
    """Format with as few digits as possible, and with an exponent from a million on: `1.5`, `1e+06`."""
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "+Inf" if value > 0 else "-Inf"
    digits = next(digits for digits in range(17) if float(f"{value:.{digits}e}") == value)
    mantissa, _, exponent = f"{value:.{digits}e}".partition("e")
    power = int(exponent)
    return f"{value:.{max(0, digits - power)}f}" if -4 <= power < 6 else f"{mantissa}e{power:+03}"


def format_go_duration(seconds: float) -> str:
    """Format seconds like Go's time.Duration: `1m30s`, `2h0m0s`, `500ms`."""
    if 0 < seconds < 1:
        return f"{seconds * 1000:g}ms"
    minutes, rest = divmod(seconds, 60)
    hours, minutes = divmod(int(minutes), 60)
    text = f"{hours}h" if hours else ""
    return text + (f"{minutes}m" if hours or minutes else "") + f"{rest:g}s"


def quoted(text: str) -> str:
    """Quote and escape a string like `%q`."""
    output = []
    for character in text:
        if character in '"\\':
            output.append("\\" + character)
        elif character in _ESCAPES:
            output.append(_ESCAPES[character])
        elif character.isprintable():
            output.append(character)
        else:
            code = ord(character)
            output.append(f"\\x{code:02x}" if code < 0x80 else f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}")
    return f'"{"".join(output)}"'


def sprintf(template: str, values: Sequence[Any]) -> str:
    """Format like Go's Sprintf. Errors become part of the text: `%!d(string=x)`."""
    rest = list(values)

    def replace(found: re.Match[str]) -> str:
        flags, width, precision, verb = found.groups()
        if verb == "%":
            return "%"
        if not verb:
            return "%!(NOVERB)"
        if not rest:
            return f"%!{verb}(MISSING)"
        text = _format_verb(rest.pop(0), verb, flags, None if precision is None else int(precision or 0))
        size = int(width or 0)
        if "-" in flags:
            return text.ljust(size)
        return text.zfill(size) if "0" in flags else text.rjust(size)

    text = _VERB.sub(replace, template)
    extra = ", ".join(f"{type_name(value)}={format_value(value)}" for value in rest)
    return f"{text}%!(EXTRA {extra})" if extra else text


def _format_verb(value: Any, verb: str, flags: str, precision: int | None) -> str:
    is_int = isinstance(value, int) and not isinstance(value, bool)
    match verb:
        case "v":
            return format_go_syntax(value) if "#" in flags else format_value(value)
        case "T":
            return type_name(value)
        case "t" if isinstance(value, bool):
            return format_value(value)
        case "s" | "q" | "x" | "X" if isinstance(value, str):
            text = value if precision is None else value[:precision]
            if verb in "xX":
                return text.encode().hex() if verb == "x" else text.encode().hex().upper()
            return quoted(text) if verb == "q" else text
        case "d" | "x" | "X" | "o" | "b" | "c" if is_int:
            return f"{value:{'+' if '+' in flags and verb == 'd' else ''}{verb}}"
        case "f" | "F" | "e" | "E" if isinstance(value, float):
            return f"{value:{'+' if '+' in flags else ''}.{6 if precision is None else precision}{verb}}"
        case "g" | "G" if isinstance(value, float):
            return format_float(value) if precision is None else f"{value:.{precision}{verb}}"
        case "s" | "d" | "q" if isinstance(value, dict):
            pairs = (
                f"{_format_verb(key, verb, '', None)}:{_format_verb(value[key], verb, '', None)}"
                for key in sorted(value)
            )
            return f"map[{' '.join(pairs)}]"
        case _ if isinstance(value, list):
            return f"[{' '.join(_format_verb(each, verb, flags, precision) for each in value)}]"
    return f"%!{verb}({type_name(value)}={format_value(value)})" if value is not None else f"%!{verb}(<nil>)"


def sprint(values: Sequence[Any]) -> str:
    """Join values like Go's Sprint, with a space only between two values that are not strings."""
    output = ""
    for at, value in enumerate(values):
        space = at and not isinstance(value, str) and not isinstance(values[at - 1], str)
        output += (" " if space else "") + format_value(value)
    return output
