"""Goal: quantities are parsed and strings are quoted as in Kubernetes. Method: tables of cases."""

import pytest
from knarr.kits.text.gofmt import quoted
from knarr.kits.text.quantity import milli_value, quantity, whole_value


@pytest.mark.parametrize(
    ("text", "value"),
    [("1500m", 1.5), ("1Ki", 1024), ("1.5Gi", 1.5 * 2**30), ("2e3", 2000), ("1E", 10**18), ("0", 0), ("100M", 10**8)],
)
def test_quantities(text: str, value: float) -> None:
    assert quantity(text) == value


def test_quantities_round_up() -> None:
    assert (milli_value(quantity("1.0001")), whole_value(quantity("1.1"))) == (1001, 2)
    with pytest.raises(ValueError, match="not a quantity"):
        quantity("1x")


def test_labels_are_quoted_as_go_does() -> None:
    assert quoted('a"b\\\n\x01é') == '"a\\"b\\\\\\n\\x01é"'
