"""Returns freed memory to the system."""

from __future__ import annotations

import ctypes


def release_memory() -> None:
    """Call malloc_trim, if libc has it. glibc otherwise keeps freed memory, in one arena for each thread."""
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(0)
