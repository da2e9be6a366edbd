"""A table of nftables as far as differences are concerned."""

from knarr.network.elements import Chain, DesiredState, Elements, diff_elements
from knarr.network.merging import merge_maps


def merge_elements(parts: list[Elements]) -> Elements:
    """The elements of all parts, from scratch. If two claim the same key, the first gets it."""
    return Elements(merge_maps(part.maps for part in parts), {chain for part in parts for chain in part.chains})


class KernelModel:
    def __init__(self) -> None:
        self.maps: dict[str, dict[str, str]] = {}
        self.chains: set[Chain] = set()

    def follow(self, desired: DesiredState) -> int:
        """Returns the number of changed elements. Fails where the kernel would reject the change."""
        changes = desired.take()
        if changes is None:
            self.maps, self.chains, changes = {}, set(), diff_elements({}, set(), desired.whole())
        self.chains.update(changes.chains)
        self.maps = {name: {} for name in changes.maps} | self.maps
        for name, key in changes.delete:
            del self.maps[name][key]
        for name, key, value in changes.add:
            assert key not in self.maps[name]
            self.maps[name][key] = value
        return len(changes.delete) + len(changes.add)

    def check(self, expected: Elements) -> None:
        """Unused chains and empty sets may remain."""
        assert {name: part for name, part in self.maps.items() if part or name in expected.maps} == expected.maps
        assert self.chains >= expected.chains
