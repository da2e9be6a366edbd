"""Kubernetes quantities as exact numbers: `quantity("1500m") == Fraction(3, 2)`."""

import math
from collections.abc import Mapping
from fractions import Fraction
from functools import lru_cache

from knarr._core import Quantity

_NONE = Fraction(0)
_NANO = 10**9
QUANTITY_MAX = (1 << 63) - 1


@lru_cache(maxsize=1024)  # a cluster's pods ask for the same few amounts
def quantity(text: str | int | float) -> Fraction:
    """Parse a quantity, rounded up to billionths and capped at QUANTITY_MAX. Raises ValueError."""
    if not any(map(str.isdigit, text := str(text))):  # stricter than Kubernetes, which reads `Mi` as 0
        raise ValueError(f"not a quantity: {text!r}")
    try:
        parsed = Quantity(text)
    except ValueError:
        raise ValueError(f"not a quantity: {text!r}") from None
    rest = 0 if abs(parsed.value) >= QUANTITY_MAX else ((parsed - parsed.value) * _NANO).value
    return parsed.value + Fraction(rest, _NANO)


def resource_amount(resources: Mapping[str, str] | None, name: str) -> Fraction:
    """The quantity of the named resource, or 0 if it is missing."""
    value = (resources or {}).get(name)
    return _NONE if value is None else quantity(value)


def milli_value(value: Fraction) -> int:
    """Thousandths, rounded up, like Quantity.MilliValue."""
    return math.ceil(value * 1000)


def whole_value(value: Fraction) -> int:
    """Units, rounded up, like Quantity.Value."""
    return math.ceil(value)
