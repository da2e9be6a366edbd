"""Checks the options of lists that Python's routes serve."""

import re

from knarr.apiserver.http import Request
from knarr.errors import StatusError


def check_list_options(request: Request) -> None:
    """Raises StatusError (400) for a list's option of the wrong type, even if the route does not use it."""
    for name, value in request.query_pairs:
        if name in ("limit", "timeoutSeconds") and value and not re.fullmatch(r"[-+]?[0-9]{1,18}", value):
            raise StatusError.bad_request(f"{name} must be a whole number, not {value!r}")
