"""Returns freed memory to the system."""

from __future__ import annotations

import ctypes

_LIBC = ctypes.CDLL(None)
_M_ARENA_MAX = -8


def release_memory() -> None:
    """Call malloc_trim, if libc has it. glibc otherwise keeps freed memory, in one arena for each thread."""
    if trim := getattr(_LIBC, "malloc_trim", None):
        trim(0)


def use_one_arena() -> None:
    """Keep glibc from giving each thread a heap of its own. Python's threads take turns anyway, and the core has
    another allocator."""
    if set_option := getattr(_LIBC, "mallopt", None):
        set_option(_M_ARENA_MAX, 1)
