"""Goal: the same as for masters with embedded stores (test_masters.py), with the data in an external etcd: nothing
acknowledged is lost, and watches are complete, whatever happens to masters and to etcd. Method: the same load and
checks; each host runs a master and a member of etcd. FAULTS=300 injects more than a dozen faults."""

import os
import random
import time
from pathlib import Path

import pytest

from tests.chaos.masters import FAULTS, Fault, Masters, group
from tests.chaos.test_masters import live
from tests.support.etcds import Etcd, etcd
from tests.support.hosts import hosts


def one_left(masters: Masters, draw: random.Random) -> str:
    """All masters but one are killed, so that one reads without asking etcd. Then the others return."""
    left = draw.choice(masters.members)
    for member in masters.members:
        if member is not left:
            member.kill()
    time.sleep(draw.uniform(0, 6))
    return f"only {left.name} left"


def etcd_killed(server: Etcd) -> Fault:
    def fault(_masters: Masters, draw: random.Random) -> str:
        """One member of etcd is killed, and started again."""
        member = draw.randrange(len(server.hosts))
        server.kill(member)
        time.sleep(draw.uniform(0, 3))
        server.start(member)
        return f"etcd's member {member} killed"

    return fault


def most_of_etcd_killed(server: Etcd) -> Fault:
    def fault(_masters: Masters, draw: random.Random) -> str:
        """Without a majority, nothing can be written for a while."""
        for member in (0, 1):
            server.kill(member)
        time.sleep(draw.uniform(0, 4))
        for member in (0, 1):
            server.start(member)
        return "two members of etcd killed"

    return fault


def test_nothing_acknowledged_is_lost_whatever_happens_to_masters_and_etcd(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    wanted = int(os.environ.get("FAULTS", "12"))
    with hosts(3) as namespaces:
        places = [(address, ("nsenter", f"--net=/run/netns/{name}")) for name, address in namespaces]
        with etcd(tmp_path / "etcd", places) as server, group(tmp_path, namespaces, 7, server.flags) as masters:
            kinds = {
                "master killed": (FAULTS["killed"], 3),
                "master stopped": (FAULTS["stopped"], 2),
                "host cut off": (FAULTS["cut off"], 2),
                "one master left": (one_left, 3),
                "etcd killed": (etcd_killed(server), 3),
                "most of etcd killed": (most_of_etcd_killed(server), 1),
            }
            happened, writes, longest = live(masters, wanted, 7, kinds)
    with capsys.disabled():
        print(f"\n{dict(happened)}, {writes} acknowledged writes, all served again within {longest:.1f} s")
    assert writes > 20 * wanted, "too little load to prove anything"
