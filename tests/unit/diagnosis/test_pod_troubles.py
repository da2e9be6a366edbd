"""Goal: `why` names what a node has found inside a ready pod. Method: objects from memory, and a node that reports."""

import pytest

from tests.unit.diagnosis.fake_api import stored, verdicts
from tests.unit.diagnosis.test_restarts import BOUND, FROM_SECRET, Cluster, mounted, running

WITH_CLAIM = mounted(persistentVolumeClaim={"claimName": "x"})


def why(state, *others, claim="x", **spec):
    return Cluster([running(**WITH_CLAIM | spec), BOUND, *others], troubles=[[state, "c", "/x", claim, "d"]]).why()


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ("covered", ["error StaleMount"]),
        ("detached", ["error StaleMount"]),
        ("moved", ["error StaleMount"]),
        ("full", ["error MountFull"]),
        ("full-in-memory", ["warning MountFull"]),
        ("no-inodes", ["error MountFull"]),
        ("locked", ["error ClaimNotWritable"]),
        ("unwritable-empty", ["error ClaimNotWritable"]),
        ("unwritable", ["warning ClaimNotWritable"]),
        ("no-network", ["error PodNetworkLost"]),
        ("no-pids", ["error ProcessLimitReached"]),
        ("data-beside-claim", ["error DataBesideClaim"]),
        ("files-beside-claim", ["warning DataBesideClaim"]),
        ("data-in-image-volume", ["warning DataInImageVolume"]),
        ("killed", ["warning ProcessOutOfMemory"]),
        ("killed-and-missing", ["warning ProcessOutOfMemory"]),
        ("killed-often", ["error ProcessOutOfMemory"]),
        ("dead-address", ["error StaleServiceAddress"]),
        ("no-cluster-dns", ["warning NoClusterDns"]),
        ("wildcard-search", ["error WildcardSearchDomain"]),
        ("empty-wildcard-search", ["warning WildcardSearchDomain"]),
        ("of-a-later-release", []),
    ],
)
def test_each_trouble_has_a_reason(state, expected):
    assert verdicts(why(state)) == expected


def test_a_host_path_that_was_moved_is_only_a_warning():
    assert verdicts(why("moved", claim="")) == ["warning StaleMount"]


@pytest.mark.parametrize(
    ("state", "expected"), [("unwritable", []), ("unwritable-empty", ["warning ClaimNotWritable"])]
)
def test_a_pod_may_only_read_what_another_workload_writes(state, expected):
    assert verdicts(why(state, running("writer", "Job", **WITH_CLAIM))) == expected


@pytest.mark.parametrize(
    ("log", "severity"),
    [
        ("sh: can't create /x/a: Permission denied", "error"),
        ("open /xy/a: permission denied", "warning"),
        ("no files in /x", "warning"),
    ],
)
def test_an_unwritable_host_path_is_an_error_if_the_container_complains(log, severity):
    cluster = Cluster([running()], troubles=[["unwritable-host-path", "c", "/x"]])
    cluster.log = log
    assert verdicts(cluster.why()) == [f"{severity} HostPathNotWritable"]


def test_a_mount_that_hangs_is_no_all_clear():
    assert why("hanging").status == "unknown"


def test_a_network_that_the_node_could_not_try_is_no_all_clear():
    assert why("network-untried").status == "unknown"


def test_files_beside_a_claim_that_another_workload_may_fill_are_only_a_warning():
    assert verdicts(why("data-beside-claim", running("writer", "Job", **WITH_CLAIM))) == ["warning DataBesideClaim"]


@pytest.mark.parametrize(
    ("account", "redirects", "expected"),
    [
        ("op", False, ["error ApiUnreachableFromPods"]),
        ("default", False, ["warning ApiUnreachableFromPods"]),
        ("op", True, []),
    ],
)
def test_a_blocked_api_is_an_error_for_a_pod_that_needs_it(account, redirects, expected):
    objects = [running(serviceAccountName=account), stored("ServiceAccount", account)]
    assert verdicts(Cluster(objects, troubles=[["api-unreachable"]], redirects=redirects).why()) == expected


def test_a_failed_examination_is_no_all_clear_but_a_file_server_may_deny_root():
    assert why("unexamined").status == "unknown"
    assert why("denied").status == "healthy" and why("denied").notes


def test_no_restart_is_advised_if_a_new_pod_could_not_start():
    (finding,) = (each for each in why("covered", **FROM_SECRET).findings if each.reason == "StaleMount")
    assert "do not restart it yet" in finding.hint


@pytest.mark.parametrize(
    ("name", "issued_for", "expected"),
    [
        ("op", ["earlier"], ["error StaleToken"]),
        ("default", ["earlier"], ["warning StaleToken"]),
        ("op", ["ServiceAccount-op"], []),
        ("op", [], []),
    ],
)
def test_a_token_of_an_earlier_account_is_reported(name, issued_for, expected):
    objects = [running(serviceAccountName=name), stored("ServiceAccount", name)]
    assert verdicts(Cluster(objects, tokenAccounts=issued_for).why()) == expected
