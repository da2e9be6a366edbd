"""Decides which pods a node must watch: the peers that are named in the policies of the node's own pods.

The API server filters pods by namespace and labels. The masters therefore send each node only the peers of its own
policies, not every pod in the cluster. A scope may contain more pods than a policy names, because
`peer_sets.py` matches each pod again.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

SCOPES_MAX = 64
"""The limit of scopes, each of which is a watch. Beyond it, scopes are merged into wider ones."""
NAMESPACE_SCOPES_MAX = 32
"""The limit of scopes for one namespace's policies."""
NAMESPACES_MAX = 8
"""A selection in more namespaces than this is one watch of all namespaces."""
SELECTOR_CHARACTERS_MAX = 1000
SELECTOR_COMMAS_MAX = 16
"""Limits a selector's cost. The server counts each comma and each 256 bytes as one more watch, and allows a client
10,000. Even 2 * SCOPES_MAX watches with their field selectors use less than a third of that."""
NAME = re.compile(r"[A-Za-z0-9]([-\w.]{0,61}[A-Za-z0-9])?", re.ASCII)
PREFIX = re.compile(r"(?=.{1,253}$)[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
FORMS = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}

Selector = Mapping[str, Any]


class Scope(NamedTuple):
    """The pods of one watch. namespace: "" for all. labels: a selector in text form."""

    namespace: str = ""
    labels: str = ""

    @property
    def name(self) -> str:
        return f"{self.namespace}/{self.labels}"


def scopes_in(namespaces: list[str], labels: str) -> list[Scope]:
    return [Scope(name, labels) for name in (namespaces if len(namespaces) <= NAMESPACES_MAX else [""])]


def reduce_scopes(scopes: Iterable[Scope], count_max: int = SCOPES_MAX) -> set[Scope]:
    """Cover the given scopes with at most `count_max` scopes."""
    given = set(scopes)
    for wider in (given, {Scope(each.namespace) if each.namespace else each for each in given}):
        kept = {each for each in wider if wider.isdisjoint(wider_scopes(each))}
        if len(kept) <= count_max:
            return kept
    return {Scope()}


def wider_scopes(scope: Scope) -> set[Scope]:
    return {Scope(), Scope(scope.namespace), Scope("", scope.labels)} - {scope}


def selector_text(selector: Selector) -> str:
    """A LabelSelector in text form. It omits terms that the server might reject, so it may match more pods."""
    terms = [(key, "In", [value]) for key, value in (selector.get("matchLabels") or {}).items()]
    for each in selector.get("matchExpressions") or ():
        terms.append((each.get("key", ""), each.get("operator", ""), each.get("values") or []))
    text = ""
    for term in sorted(filter(None, (_term_text(*term) for term in terms))):
        if len(text) + len(term) < SELECTOR_CHARACTERS_MAX and (text + term).count(",") < SELECTOR_COMMAS_MAX:
            text += f",{term}" if text else term
    return text


def _term_text(key: str, operator: str, values: list[str]) -> str:
    prefix, slash, name = key.rpartition("/")
    words = [name, *values]
    if operator not in FORMS or (operator in ("In", "NotIn")) != bool(values) or not {"in", "notin"}.isdisjoint(words):
        return ""
    if not all(map(NAME.fullmatch, words)) or (slash and not PREFIX.fullmatch(prefix)):
        return ""
    if operator == "In" and len(values) == 1:
        return f"{key}={values[0]}"  # the server has an index for this form
    return FORMS[operator].format(key, ",".join(sorted(values)))
