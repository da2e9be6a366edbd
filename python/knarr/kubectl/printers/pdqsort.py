"""A sort that orders equal items exactly as kubectl does. Ties are common, because event times are whole seconds.

kubectl uses Go's sort.Sort, which is pattern-defeating quicksort (Orson Peters, 2021) and not stable. The thresholds
and the order of comparisons here are Go's, because each of them decides where equal items go.
"""

from collections.abc import Callable, Iterable
from functools import cmp_to_key
from typing import Final

_INSERTION_MAX: Final = 12
#: A range of at least this length gets a better pivot. If it is nearly sorted, the sort only moves the misplaced items.
_LONG_MIN: Final = 50
_MISPLACED_MAX: Final = 5
_DESCENDING: Final = 12  # the inversion count of `_choose_pivot` if all samples of a long range are descending
_MASK: Final = (1 << 64) - 1


def pdqsorted[T](items: Iterable[T], less: Callable[[T, T], bool]) -> list[T]:
    result = list(items)
    _Sorter(result, less).sort(0, len(result), len(result).bit_length())
    return result


class _Sorter[T]:
    """Sorts a list in place. All ranges are half-open."""

    def __init__(self, items: list[T], less: Callable[[T, T], bool]) -> None:
        self._items, self._less = items, less

    def sort(self, start: int, end: int, bad_splits_left: int) -> None:
        items, less = self._items, self._less
        balanced = untouched = True
        while (length := end - start) > _INSERTION_MAX:
            if not bad_splits_left:  # rare. Go uses heapsort here, so the order of equal items may differ
                items[start:end] = sorted(items[start:end], key=cmp_to_key(self._compare))
                return
            if not balanced:
                self._break_patterns(start, length)
                bad_splits_left -= 1
            pivot, inversions = self._choose_pivot(start, length)
            if inversions == _DESCENDING:
                items[start:end] = items[start:end][::-1]
                pivot, inversions = start + end - 1 - pivot, 0
            if balanced and untouched and not inversions and self._finish_if_nearly_sorted(start, end):
                return
            is_minimum = start > 0 and not less(items[start - 1], items[pivot])
            self._swap(start, pivot)
            if is_minimum:
                start, _ = self._partition(start, end, with_equal=True)
                continue
            right, untouched = self._partition(start, end, with_equal=False)
            self._swap(start, right - 1)
            balanced = min(right - 1 - start, end - right + 1) >= length // 8
            if right - 1 - start < end - right + 1:
                self.sort(start, right - 1, bad_splits_left)
                start = right
            else:
                self.sort(right, end, bad_splits_left)
                end = right - 1
        for at in range(start + 1, end):
            self._shift_into_place(range(at, start, -1))

    def _compare(self, one: T, other: T) -> int:
        return self._less(other, one) - self._less(one, other)

    def _swap(self, one: int, other: int) -> None:
        self._items[one], self._items[other] = self._items[other], self._items[one]

    def _shift_into_place(self, positions: range) -> None:
        """Swap the item at each position with its left neighbor. Stop at the first pair that is already in order."""
        for at in positions:
            if not self._less(self._items[at], self._items[at - 1]):
                return
            self._swap(at, at - 1)

    def _partition(self, start: int, end: int, *, with_equal: bool) -> tuple[int, bool]:
        """Partition around the first item. Smaller items go left, and with `with_equal` so do equal items.

        Returns the index where the right part begins, and whether the range was already partitioned.
        """
        items, less, pivot = self._items, self._less, self._items[start]

        def goes_left(at: int) -> bool:
            return not less(pivot, items[at]) if with_equal else less(items[at], pivot)

        left, right, untouched = start + 1, end - 1, True
        while left <= right:
            if goes_left(left):
                left += 1
            elif not goes_left(right):
                right -= 1
            else:
                self._swap(left, right)
                left, right, untouched = left + 1, right - 1, False
        return left, untouched

    def _choose_pivot(self, start: int, length: int) -> tuple[int, int]:
        """The position of the median of three or nine items, and how many compared pairs were out of order."""
        inversions = 0

        def median(positions: list[int]) -> int:
            nonlocal inversions
            for at in (0, 1, 0):
                if self._less(self._items[positions[at + 1]], self._items[positions[at]]):
                    positions[at], positions[at + 1] = positions[at + 1], positions[at]
                    inversions += 1
            return positions[1]

        quartiles = [start + length // 4 * number for number in (1, 2, 3)]
        pivot = median([median([at - 1, at, at + 1]) for at in quartiles] if length >= _LONG_MIN else quartiles)
        return pivot, inversions

    def _finish_if_nearly_sorted(self, start: int, end: int) -> bool:
        at = start + 1
        for _ in range(_MISPLACED_MAX):
            while at < end and not self._less(self._items[at], self._items[at - 1]):
                at += 1
            if at == end or end - start < _LONG_MIN:
                return at == end
            self._swap(at, at - 1)
            if at - start > 1:
                self._shift_into_place(range(at - 1, 0, -1))
            self._shift_into_place(range(at + 1, end))
        return False

    def _break_patterns(self, start: int, length: int) -> None:
        """After a bad split, swap the three middle items with random items. The length seeds the xorshift generator."""
        state, middle = length, start + length // 4 * 2
        for at in (middle - 1, middle, middle + 1):
            state ^= state << 13 & _MASK
            state ^= state >> 7
            state ^= state << 17 & _MASK
            self._swap(at, start + state % (1 << length.bit_length()) % length)
