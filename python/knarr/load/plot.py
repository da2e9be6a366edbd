"""A plot over the seconds of a run, in SVG: series, their limits, the steps and the faults."""

import math
from collections.abc import Callable, Iterator, Sequence
from html import escape
from itertools import groupby
from typing import Final, NamedTuple

from knarr.load.report import Result, format_limit

_LEFT, _RIGHT_MARGIN = 84, 24
_AREA_HEIGHT: Final = 240
_LINE_HEIGHT: Final = 16  # of a row of labels
_LETTER_WIDTH: Final = 7.5  # An overestimate, because the font is not known.
_LABEL_ROWS_MAX: Final = 4
_RED: Final = "#b00020"
_COLORS: Final = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#7f7f7f", "#000000")
# Series with equal values stay visible, because their dashes and circles differ.
_DASHES: Final = ("none", "8 4", "2 3")
_RADIUS_STEP: Final = 2.0

Scale = Callable[[float], float]


class Series(NamedTuple):
    """One line of a plot."""

    name: str
    points: list[tuple[float, float | None]]  # (second, value), or None for the value if requests failed
    limit: float | None = None  # what its values should not exceed


def plot(
    result: Result,
    series: Sequence[Series],
    unit: str,
    width: int,
    *,
    logarithmic: bool = False,
    among: Sequence[Series] = (),
) -> str:
    """Draw the series as SVG. among: the series of all plots that share their axes and colors with this plot."""
    among, right = among or series, width - _RIGHT_MARGIN
    names = list(dict.fromkeys(each.name for each in among))
    limits = sorted({each.limit for each in series if each.limit})
    values = [value for each in among for value in (each.limit, *(value for _, value in each.points)) if value]
    ticks = _logarithmic_ticks(values or [1.0]) if logarithmic else _linear_ticks(max(values, default=1.0))
    end: float = max([result["seconds"], 1.0, *(at for each in among for at, _ in each.points)])

    def x(at: float) -> float:
        return round(_LEFT + at / end * (right - _LEFT), 1)

    labels = _timeline_labels(result, x, width)
    top = _LINE_HEIGHT * (max((row for _, row, _, _ in labels), default=0) + 2)
    bottom = top + _AREA_HEIGHT

    def y(value: float) -> float:
        low, given, high = (math.log10(each) if logarithmic else each for each in (ticks[0], value, ticks[-1]))
        return round(bottom - (given - low) / (high - low) * _AREA_HEIGHT, 1)

    parts = []
    for tick in ticks:
        parts.append(f'<path d="M{_LEFT} {y(tick)}H{right}" stroke="#e4e4e4"/>')
        parts.append(_svg_text(_LEFT - 6, y(tick) + 4, f"{tick:g} {unit}", anchor="end"))
    parts += [_svg_text(x(at), bottom + 18, f"{at:g} s", anchor="middle") for at in _linear_ticks(end) if at <= end]
    for at, row, text, color in labels:
        baseline, overflows = _LINE_HEIGHT * (row + 1), at + _text_width(text) > width
        anchor_at = min(max(at, _text_width(text)), width) if overflows else at
        parts.append(f'<path d="M{at} {baseline + 3}V{bottom}" stroke="{color}" stroke-dasharray="3" opacity=".6"/>')
        parts.append(_svg_text(anchor_at, baseline, text, color, "end" if overflows else "start"))
    for limit in limits:
        parts.append(f'<path d="M{_LEFT} {y(limit)}H{right}" stroke="{_RED}"/>')
        parts.append(_svg_text(right, y(limit) + 13, f"limit {format_limit(limit)}", _RED, "end"))
    left, baseline = 0.0, bottom + 44
    for each, layer in zip(series, _layers(series), strict=True):
        number = names.index(each.name)
        for has_failed, part in groupby(each.points, lambda point: point[1] is None):  # a failure interrupts the line
            if has_failed:
                parts += [_svg_text(x(at), top + 5, "✕", _RED, "middle") for at, _ in part]
            else:
                shown = [(at, value) for at, value in part if value is not None and (value or not logarithmic)]
                parts += _draw_series(
                    number, layer, [(x(at), y(v), f"{each.name}, second {at:g}: {v:g} {unit}") for at, v in shown]
                )
        name = f"{each.name} (limit {format_limit(each.limit)})" if each.limit else each.name
        if left and left + 40 + _text_width(name) > width:
            left, baseline = 0.0, baseline + _LINE_HEIGHT + 4
        key = [(left + offset, baseline - 4.0, name) for offset in (6, 30)]
        parts += [*_draw_series(number, layer, key), _svg_text(left + 40, baseline, name)]
        left += 50 + _text_width(name)
    return f'<svg viewBox="0 0 {width} {baseline + 8}" role="img">{"".join(parts)}</svg>'


def _timeline_labels(result: Result, x: Scale, width: int) -> list[tuple[float, int, str, str]]:
    """Position, row, text and color of each step's and fault's label. If no row has room, a step shows its number."""
    steps = sorted(result["steps"], key=lambda step: step["at"])
    moments = [(step["at"], f"{number} {step['step']}", "#555") for number, step in enumerate(steps, 1)]
    moments += [(fault["at"], fault["fault"], _RED) for fault in result["faults"]]
    ends, labels = [-math.inf] * (_LABEL_ROWS_MAX + 1), []
    for at, text, color in sorted(moments, key=lambda moment: moment[0]):
        left = max(0, x(at) - _text_width(text)) if x(at) + _text_width(text) > width else x(at)
        row = next((row for row in range(_LABEL_ROWS_MAX) if ends[row] <= left), _LABEL_ROWS_MAX)
        if row == _LABEL_ROWS_MAX and color != _RED:
            left, text = x(at), text.partition(" ")[0] if ends[row] <= x(at) else ""
        ends[row] = max(ends[row], left + _text_width(text))
        labels.append((x(at), row, text, color))
    return labels


def _layers(series: Sequence[Series]) -> list[int]:
    """Assign each series a layer. A series that overlaps earlier series gets a higher layer than all of them."""
    values, layers = [{at: value for at, value in each.points if value} for each in series], list[int]()
    for own in values:
        touched = (
            layer
            for layer, other in zip(layers, values, strict=False)
            if any(math.isclose(own[at], other[at], rel_tol=0.05) for at in own.keys() & other.keys())
        )
        layers.append(max(touched, default=-1) + 1)
    return layers


def _draw_series(number: int, layer: int, points: Sequence[tuple[float, float, str]]) -> Iterator[str]:
    """Draw one series. points: x, y, tooltip."""
    dashes, radius = _DASHES[min(layer, len(_DASHES) - 1)], 1.5 + _RADIUS_STEP * min(layer, 4)
    stroke = f'fill="none" stroke="{_COLORS[number % len(_COLORS)]}" stroke-width="1.5"'
    path = " ".join(f"{x},{y}" for x, y, _ in points)
    yield f'<polyline points="{path}" {stroke} stroke-dasharray="{dashes}"/>'
    for x, y, tooltip in points:
        yield f'<circle cx="{x}" cy="{y}" r="{radius}" {stroke}><title>{escape(tooltip)}</title></circle>'


def _svg_text(x: float, y: float, text: str, color: str = "#222", anchor: str = "start") -> str:
    return f'<text x="{x}" y="{y}" fill="{color}" text-anchor="{anchor}">{escape(text)}</text>'


def _text_width(text: str) -> float:
    return _LETTER_WIDTH * (len(text) + 1)


def _linear_ticks(highest: float) -> list[float]:
    """Axis ticks that cover 0 to `highest` in at most six round steps."""
    power = 10.0 ** math.floor(math.log10(highest))
    step = next(power * factor for factor in (0.2, 0.5, 1.0, 2.0) if highest <= power * factor * 6)
    return [round(step * number, 9) for number in range(math.ceil(highest / step) + 1)]


def _logarithmic_ticks(values: Sequence[float]) -> list[float]:
    """Axis ticks at powers of ten; also at 2 and 5 times those if the range is small."""
    low = math.floor(math.log10(min(values)))
    high = max(math.ceil(math.log10(max(values))), low + 1)
    factors = (1, 2, 5) if high - low <= 4 else (1,)
    return [*(factor * 10.0**power for power in range(low, high) for factor in factors), 10.0**high]
