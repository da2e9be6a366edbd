"""The earlier home of `knarr.kits.process.Process`, for programs that import it from here."""

from knarr.kits.process import Process

__all__ = ["Process"]
