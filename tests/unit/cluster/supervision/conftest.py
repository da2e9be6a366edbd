"""Each test here has fakes in place of the clock, the network, the other hosts and this machine's processes."""

from tests.unit.cluster.host_fakes import said, world
from tests.unit.cluster.supervision.machine import machine

__all__ = ["machine", "said", "world"]
