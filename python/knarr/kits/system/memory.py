"""Returns freed memory to the system."""

from __future__ import annotations

import ctypes

from knarr import _core

_LIBC = ctypes.CDLL(None)
_M_ARENA_MAX = -8


def release_memory() -> None:
    """Trim the heaps of the core and of glibc, which otherwise keep freed memory while the process is idle."""
    _core.release_memory()
    if trim := getattr(_LIBC, "malloc_trim", None):
        trim(0)


def use_one_arena() -> None:
    """Keep glibc from giving each thread a heap of its own. Python's threads take turns anyway, and the core has
    another allocator."""
    if set_option := getattr(_LIBC, "mallopt", None):
        set_option(_M_ARENA_MAX, 1)
