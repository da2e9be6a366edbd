"""The earlier home of `knarr.kits.system.process.Process`, for programs that import it from here."""

from knarr.kits.system.process import Process

__all__ = ["Process"]
