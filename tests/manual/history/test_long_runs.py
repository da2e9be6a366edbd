"""Goal: the history stays exact over many writes and kills, and works on etcd. Method: those of tests/cluster/history.
Run by `tests/manual.sh history`. SEED chooses the writes, and WRITES their number."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.history.generated import check_generated_run
from tests.cluster.history.test_masters import check_replacing_masters, group  # noqa: F401 - a fixture
from tests.support.etcds import Etcd, etcd

SEED = int(os.environ.get("SEED", "2"))
WRITES = int(os.environ.get("WRITES", "2000"))
WRITES_PER_KILL = 100


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Etcd]:
    with etcd(tmp_path / "etcd-server") as made:
        yield made


@pytest.mark.parametrize("store", ["embedded", "etcd"])
def test_generated_writes_with_kills(store: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    flags = request.getfixturevalue("server").flags if store == "etcd" else ()
    check_generated_run(tmp_path, "127.0.0.163", *flags, seed=SEED, writes=WRITES, kills=WRITES // WRITES_PER_KILL)


def test_masters_are_replaced_on_etcd(server: Etcd, group) -> None:  # noqa: F811
    check_replacing_masters(group, *server.flags)
