"""Keeps the work of a diagnosis proportional to its input.

Most checks need no budget, because an index finds what they look for. But an index cannot avoid all quadratic work: a
thousand Services can each select the same thousand pods. A check therefore charges such pairs to the budget before it
looks at them. Each namespace has its own account, which grows with each object that is read from the namespace.
"""

from collections import Counter
from typing import Final

# A step is the work of comparing one label, port or pod. It takes a few microseconds.
_INITIAL_STEPS: Final = 200_000
_STEPS_PER_INPUT: Final = 50
_FREE_STEPS: Final = 100  # Ordinary objects stay below this, so they are examined even when the account is empty.
_GUESS_PAIRS_MAX: Final = 2_000_000  # character comparisons per namespace, for all "did you mean" searches
_WORD_LENGTH_MIN: Final = 8  # A shorter word is charged at this length, because comparing it is hardly cheaper.


class TooMuchWork(Exception):
    """The budget does not allow the examination of an object."""


class Budget:
    """The accounts of one diagnosis, by namespace."""

    def __init__(self) -> None:
        self._balances: Counter[str] = Counter()  # without the initial steps
        self._guessed: Counter[str] = Counter()

    def record_input(self, namespace: str, size: int) -> None:
        self._balances[namespace] += size * _STEPS_PER_INPUT

    def spend(self, namespace: str, steps: int) -> None:
        """Charge some steps to a namespace's account.

        Raises TooMuchWork if the steps exceed half of the balance. That leaves some budget for later objects.
        """
        if steps <= _FREE_STEPS:
            return
        if 2 * steps > _INITIAL_STEPS + self._balances[namespace]:
            raise TooMuchWork
        self._balances[namespace] -= steps

    def allows_guess(self, namespace: str, word: str, candidate_count: int) -> bool:
        """Count a search for a similar word, and return whether it is within the limit."""
        pairs = candidate_count * max(len(word), _WORD_LENGTH_MIN) ** 2
        if self._guessed[namespace] + pairs > _GUESS_PAIRS_MAX:
            return False
        self._guessed[namespace] += pairs
        return True
