"""The references to variables in a container's fields."""

import re
from collections.abc import Iterator
from itertools import chain
from typing import Final

_REFERENCE: Final = re.compile(r"\$\$|\$\(([^)]*)\)")
_ESCAPE: Final = re.compile(r"\$\$")


def find_variable_references(text: str) -> Iterator[re.Match[str]]:
    """Find each $$ and $(NAME). Group 1 is the name."""
    # Look for $(NAME) only up to the last ")". Scanning from each unclosed $( would take quadratic time.
    closed = text.rfind(")") + 1
    return chain(_REFERENCE.finditer(text, 0, closed), _ESCAPE.finditer(text, closed))
