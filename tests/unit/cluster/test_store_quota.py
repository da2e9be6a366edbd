"""Goal: the setting `store-quota` is validated, its default follows the memory, and the status names the cure."""

from dataclasses import replace
from typing import Any

import pytest
from knarr import _core
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import store_quota
from knarr.cluster.settings.validation import validate

MIB = 1 << 20
MASTER = Config("/data", "m1", "10.0.0.1")


@pytest.mark.parametrize(("memory", "quota"), [(256, 64), (1024, 128), (2048, 384), (65536, 8192)])
def test_the_default_follows_the_memory(memory: int, quota: int) -> None:
    assert store_quota.default_bytes(memory * MIB) == quota * MIB <= _core.STORE_QUOTA_BYTES


def test_the_setting_replaces_the_default() -> None:
    assert store_quota.quota_bytes(replace(MASTER, store_quota="20Gi")) == 20 << 30


@pytest.mark.parametrize("text", ["much", "Gi", "0", "-1Gi", "512", "15Mi", "100000000000m", "1GB", "1e30"])
def test_what_is_no_usable_size_is_refused(text: str) -> None:
    with pytest.raises(Refusal, match="is not a size of at least 16Mi"):
        validate(replace(MASTER, store_quota=text))


def test_a_node_has_no_quota() -> None:
    with pytest.raises(Refusal, match="is for masters"):
        validate(replace(MASTER, role="node", store_quota="1Gi"))


def cluster(used: int, is_set: bool = False) -> dict[str, Any]:
    sizes = {"quota_bytes": 100 * MIB, "used_bytes": used * MIB, "event_bytes": 3 * MIB, "event_bytes_max": 25 * MIB}
    return {"quota": sizes | {"master": "m2", "is_set": is_set}}


def test_the_status_warns_before_the_store_is_full() -> None:
    assert store_quota.lines(cluster(5)) == ["quota       5 of 100 MiB, by the memory of m2; Events 3 of 25 MiB"]
    assert "(NEARLY FULL), set on m2" in store_quota.lines(cluster(81, is_set=True))[0]
    assert store_quota.problem(cluster(99)) is None


@pytest.mark.parametrize(("is_set", "cure"), [(True, "raise --store-quota on m2"), (False, "give m2 more memory")])
def test_a_full_store_is_a_problem_with_a_cure(is_set: bool, cure: str) -> None:
    problem = store_quota.problem(cluster(100, is_set))
    assert problem is not None and "the store is full" in str(problem) and cure in problem.hint


@pytest.mark.parametrize(("mebibytes", "is_named"), [(1024, False), (1025, True)])
def test_a_quota_that_could_fill_etcd_is_named(mebibytes: int, is_named: bool) -> None:
    group = cluster(5)
    group["quota"]["quota_bytes"] = mebibytes * MIB
    assert ("--quota-backend-bytes" in store_quota.lines(group, is_on_etcd=True)[-1]) == is_named
    assert len(store_quota.lines(group)) == 1


def test_a_server_of_an_earlier_release_reports_no_quota() -> None:
    assert store_quota.lines({}) == [] and store_quota.problem({}) is None
