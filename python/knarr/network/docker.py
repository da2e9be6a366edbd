"""Allows pod traffic on a machine with Docker Engine. Docker makes the kernel drop all forwarded packets except those
of Docker's own containers.

Accepting a packet in another table does not help, because a single drop is final. But Docker first calls its chain
DOCKER-USER, which is meant for such rules. Source: Docker's "Packet filtering and firewalls".
"""

import shlex

from knarr.network.family import IPV4, Family, family_of
from knarr.network.linux.links import iptables

CHAIN = "DOCKER-USER"
COMMENT = "knarr pods"


def accept_rules(cluster_cidr: str) -> list[list[str]]:
    """The iptables rules that allow packets from and to pods."""
    accept = ["-m", "comment", "--comment", COMMENT, "-j", "ACCEPT"]
    return [[end, each, *accept] for each in cluster_cidr.split(",") for end in ("-s", "-d")]


def allow_pod_traffic(cluster_cidr: str) -> None:
    """Insert the rules at the top of Docker's chain. Does nothing if there is no such chain. cluster_cidr: the ranges
    of one family. Raises OSError."""
    family = family_of(cluster_cidr)
    wanted = accept_rules(cluster_cidr)
    installed = installed_rules(family)
    if installed is None or all(["-A", CHAIN, *rule] in installed for rule in wanted):
        return
    remove(family)
    for rule in wanted:
        done = iptables("-I", CHAIN, *rule, family=family)
        if done.returncode != 0:
            raise OSError(f"{family.iptables} does not let pods through {CHAIN}: {done.stderr.strip()}")


def remove(family: Family = IPV4) -> None:
    """Remove the rules. Idempotent."""
    for rule in installed_rules(family) or []:
        iptables("-D", *rule[1:], family=family)


def installed_rules(family: Family = IPV4) -> list[list[str]] | None:
    """Our rules in Docker's chain, as lists of words; None if there is no such chain."""
    listed = iptables("-S", CHAIN, family=family)
    if listed.returncode != 0:
        return None
    return [shlex.split(line) for line in listed.stdout.splitlines() if f'"{COMMENT}"' in line]
