"""Parses the text of a label selector (`app=web,tier in (a, b),!old`) into a LabelSelector object.

Source: apimachinery `pkg/labels/selector.go`, and ParseToLabelSelector in `pkg/apis/meta/v1/helpers.go`.
"""

from typing import Any, Final

from knarr.kubectl.errors import CommandError, as_command_error
from knarr.values import selector_requirements

_OPERATORS: Final = {"in": "In", "notin": "NotIn", "!=": "NotIn", "exists": "Exists", "!": "DoesNotExist"}


def parse_label_selector(text: str) -> dict[str, Any]:
    """Parse a selector's text into a LabelSelector object. Raises CommandError."""
    with as_command_error(ValueError, f'couldn\'t parse the selector string "{text}": '):
        requirements = selector_requirements(text)
    selector: dict[str, Any] = {"matchLabels": {}, "matchExpressions": []}
    for key, operator, values in requirements:
        if operator == "=":
            selector["matchLabels"][key] = values[0]
        elif operator in _OPERATORS:
            expression = {"key": key, "operator": _OPERATORS[operator]}
            selector["matchExpressions"].append({**expression, "values": values} if values else expression)
        else:
            raise CommandError(f'"{operator}" isn\'t supported in label selectors')
    return {name: terms for name, terms in selector.items() if terms}
