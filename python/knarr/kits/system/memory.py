"""Settings of the allocators that keep a process small."""

import ctypes
from collections.abc import Iterator
from contextlib import contextmanager

from knarr import _core

_LIBC = ctypes.CDLL(None)
_M_ARENA_MAX = -8
_PR_SET_THP_DISABLE = 41


def release_memory() -> None:
    """Trim the heaps of the core and of glibc, which otherwise keep freed memory while the process is idle."""
    _core.release_memory()
    if trim := getattr(_LIBC, "malloc_trim", None):
        trim(0)


def use_one_arena() -> None:
    """Keep glibc from giving each thread a heap of its own. One heap is enough, because Python's threads are serialized
    by the GIL, and the core has its own allocator."""
    if set_option := getattr(_LIBC, "mallopt", None):
        set_option(_M_ARENA_MAX, 1)


@contextmanager
def allowing_huge_pages() -> Iterator[None]:
    """Let the programs that start in this block use transparent huge pages. Needs Linux.

    The core's allocator disables huge pages for this process, and all descendants inherit the setting. See prctl(2).
    """
    _set_huge_pages_disabled(False)
    try:
        yield
    finally:
        _set_huge_pages_disabled(True)


def _set_huge_pages_disabled(is_disabled: bool) -> None:
    _LIBC.prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (is_disabled, 0, 0, 0)))
