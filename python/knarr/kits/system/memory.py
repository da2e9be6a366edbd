"""Returns freed memory to the system."""

from __future__ import annotations

import ctypes


def release_memory() -> None:
    """glibc keeps what C libraries have freed, in one arena for each thread. Other C libraries lack the function."""
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(0)
