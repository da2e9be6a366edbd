"""Matches selectors and labels without comparing all pairs."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from knarr.client.protocol import Object
from knarr.diagnosis.budget import Budget
from knarr.pods import selects

Label = tuple[str, str]

_ANY: Final = ("", "")  # No label has an empty key, so this pair stands for all objects.


class Labelled[T](NamedTuple):
    """An item with its labels. size: the cost of examining the item, in steps of the work budget."""

    item: T
    labels: Mapping[str, str]
    size: int


class LabelIndex[T]:
    """The items of one namespace, by their labels."""

    def __init__(self, budget: Budget, namespace: str, entries: Iterable[Labelled[T]]) -> None:
        self._budget = budget
        self._namespace = namespace
        self._by_label: defaultdict[Label, list[Labelled[T]]] = defaultdict(list)
        self._sizes: Counter[Label] = Counter()
        self._values: dict[str, list[str]] = {}
        for entry in entries:
            for label in (_ANY, *entry.labels.items()):
                self._by_label[label].append(entry)
                self._sizes[label] += entry.size
        for key, value in sorted(self._by_label):
            self._values.setdefault(key, []).append(value)

    def selected(self, selector: Object, payer: str | None = None) -> list[T]:
        """The items that match a LabelSelector. Raises TooMuchWork.

        payer: the selector's namespace, which is charged for the work. Needed if the items are in another namespace.
        """
        rarest = min(_required_labels(selector), key=self._sizes.__getitem__)
        candidates = self._by_label.get(rarest, [])
        self._budget.spend(payer or self._namespace, self._sizes[rarest] + len(candidates) * selector_size(selector))
        return [each.item for each in candidates if selects(selector, each.labels)]

    def values(self, key: str) -> Sequence[str]:
        """The values that a label has, in order."""
        return self._values.get(key, ())

    def has(self, key: str, value: str) -> bool:
        return (key, value) in self._by_label


class SelectorIndex:
    """The objects of one namespace, by the LabelSelector in their `spec.selector`."""

    def __init__(self, budget: Budget, namespace: str, items: Iterable[Object]) -> None:
        self._budget = budget
        self._namespace = namespace
        self._by_label: defaultdict[Label, list[Object]] = defaultdict(list)
        self._sizes: Counter[Label] = Counter()
        selecting = [each for each in items if each["spec"].get("selector") is not None]
        uses = Counter(label for each in selecting for label in _required_labels(each["spec"]["selector"]))
        for each in selecting:
            rarest = min(_required_labels(each["spec"]["selector"]), key=uses.__getitem__)
            self._by_label[rarest].append(each)
            self._sizes[rarest] += selector_size(each["spec"]["selector"])

    def selecting(self, labels: Mapping[str, str]) -> list[Object]:
        """The objects that select these labels. Raises TooMuchWork."""
        known = [label for label in (_ANY, *labels.items()) if label in self._by_label]
        steps = sum(self._sizes[label] + len(self._by_label[label]) * len(labels) for label in known)
        self._budget.spend(self._namespace, steps)
        return [each for label in known for each in self._by_label[label] if selects(each["spec"]["selector"], labels)]


def selector_size(selector: Object) -> int:
    expressions = selector.get("matchExpressions") or ()
    values = sum(len(each.get("values") or ()) for each in expressions)
    return 1 + len(selector.get("matchLabels") or ()) + len(expressions) + values


def _required_labels(selector: Object) -> list[Label]:
    """The labels that an object must have to match the selector. Returns [_ANY] if there are none."""
    found = list((selector.get("matchLabels") or {}).items())
    for each in selector.get("matchExpressions") or ():
        if each.get("operator") == "In" and len(each.get("values") or ()) == 1:
            found.append((each["key"], each["values"][0]))
    return found or [_ANY]
