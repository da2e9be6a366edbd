"""Each test here has fakes in place of the clock, the network and the other hosts."""

from tests.unit.cluster.host_fakes import said, without_processes, world

__all__ = ["said", "without_processes", "world"]
