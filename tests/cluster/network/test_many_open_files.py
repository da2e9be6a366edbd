"""Goal: a process with more open files than select() can handle still changes nftables. Method: the real libnftables,
in a process and a network namespace of their own."""

import os
import resource

import pytest
from knarr.kits.system import netns
from knarr.network import nft

from tests.support.own_process import in_own_process


def open_files(count):
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    for _ in range(count):
        os.open(os.devnull, os.O_RDONLY)


@in_own_process
def test_rules_change_while_over_1024_files_are_open():
    with netns.inside_new_namespace():
        nft.reserve_context()
        tables = nft.Nft()
        tables.run("add table ip first")
        tables.close()
        open_files(1100)

        tables.run("add table ip second")
        with pytest.raises(nft.NftError, match="No such file"):
            tables.run("delete table ip absent")
        nft.run_once("add table ip third")
        tables.close()
        open_files(10)
        tables.run("delete table ip first")

        assert nft.run_once("list tables").splitlines() == ["table ip second", "table ip third"]


@in_own_process
def test_the_reserved_context_serves_only_its_own_namespace():
    with netns.inside_new_namespace():
        nft.reserve_context()
        open_files(nft.MANY_OPEN_FILES)
        nft.run_once("add table ip outer")
        with netns.inside_new_namespace():
            assert nft.run_once("list tables") == ""
