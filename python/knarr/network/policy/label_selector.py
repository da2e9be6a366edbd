"""A LabelSelector that is parsed once, because a policy's selectors are matched against many pods.

`knarr.pods.selects` reads the whole selector and all labels in each call. Here the cost of a match depends only on the
size of the selector or of the labels, whichever is smaller.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any

from knarr.network.policy.scopes import selector_text

Values = dict[str, set[str] | None]
"""The values for each label key. None matches any value."""


@dataclass(frozen=True, slots=True)
class LabelSelector:
    """A parsed selector. `text` is the selector string for a watch, and may match more pods than the original."""

    digest: str
    text: str = field(compare=False, repr=False)
    required: Values = field(compare=False, repr=False)
    forbidden: Values = field(compare=False, repr=False)

    @staticmethod
    def of(selector: Mapping[str, Any]) -> LabelSelector:
        """Parse a selector. With an unknown operator, it matches nothing."""
        required: Values = {key: {value} for key, value in (selector.get("matchLabels") or {}).items()}
        forbidden: Values = {}
        for term in selector.get("matchExpressions") or ():
            key = term.get("key", "")
            operator = term.get("operator")
            values = set(term.get("values") or ())
            if operator == "In":
                required[key] = values if (before := required.get(key)) is None else values & before
            elif operator == "Exists":
                required.setdefault(key, None)
            elif operator == "DoesNotExist":
                forbidden[key] = None
            elif operator != "NotIn":
                required[key] = set()
            elif (excluded := forbidden.setdefault(key, set())) is not None:
                excluded |= values
        digest = sha256(json.dumps(selector, sort_keys=True).encode()).hexdigest()[:32]
        return LabelSelector(digest, selector_text(selector), required, forbidden)

    @property
    def key_count(self) -> int:
        return len(self.required) + len(self.forbidden)

    def matches(self, labels: Mapping[str, str]) -> bool:
        for key, values in self.required.items():
            if key not in labels or (values is not None and labels[key] not in values):
                return False
        for key in self.forbidden.keys() & labels.keys() if self.forbidden else ():
            if (values := self.forbidden[key]) is None or labels[key] in values:
                return False
        return True
