"""Keeps what a controller has derived from the pods of a large object, so that one pod's change does not read them all.

Such a state follows the views with a `Tracker`, and never assumes that a write has succeeded. So a controller may lose
it at any time, and has no second way to decide: a full reconcile is a reconcile with a new state.

    state = take_state(views, key) or State()   # If the update fails halfway, the state is not put back.
    state.update(views)
    keep_state(views, key, state, len(state), len(views[Pod]))
"""

from typing import Any, Final

from knarr.controllers.runtime.declare import Views
from knarr.controllers.runtime.objects import split

KEPT_PODS_MIN: Final = 64
"""Fewer pods are read again in a few milliseconds, so their state is not worth its memory."""
_STATES_PER_POD: Final = 3
"""A controller's states together cover at most this multiple of the cluster's pods. The limit is needed because a
tenant can select the same pods with any number of objects."""
_SLOT: Final = "kept"


class _States:
    """The states by key, each with its number of pods. The least recently used state is the first."""

    def __init__(self) -> None:
        self.by_key: dict[str, tuple[object, int]] = {}
        self.pods = 0

    def pop(self, key: str) -> object:
        state, pods = self.by_key.pop(key, (None, 0))
        self.pods -= pods
        return state

    def shrink(self, pods_max: int, newest: str) -> None:
        """Drop states until the rest fits. The namespace that needs the room loses its other states first."""
        prefix = f"{split(newest)[0]}/"
        for key in sorted(self.by_key, key=lambda key: not key.startswith(prefix)):
            if self.pods > pods_max and key != newest:
                self.pop(key)


def take_state(views: Views, key: str) -> Any:
    """Remove and return the state of a key; None if there is none."""
    states: _States | None = views.memory.get(_SLOT)
    return None if states is None else states.pop(key)


def keep_state(views: Views, key: str, state: object, pods: int, cluster_pods: int) -> None:
    """Keep a state that covers `pods` pods for the key's next reconcile, if that is worth it."""
    if pods < KEPT_PODS_MIN:
        return
    states: _States = views.memory.setdefault(_SLOT, _States())
    states.by_key[key] = state, pods
    states.pods += pods
    if states.pods > (pods_max := _STATES_PER_POD * cluster_pods):
        states.shrink(pods_max, key)
