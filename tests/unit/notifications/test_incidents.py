"""Goal: one real fault gives one message, and one at its end; a healthy state gives none; no fault hides another.
Method: the real checks of one master in virtual time."""

import random
from dataclasses import replace

import pytest
from knarr.conventions.faults import ObjectRef, host_ref
from knarr.status.findings import CLUSTER

from tests.unit.notifications.simulation import HOUR, MINUTE, Simulation, deployment, finding

WEB, API = deployment("web"), deployment("api")
CRASH = finding("ContainerExited", WEB)
CRASH_BEGINS, CRASH_ENDS = (
    [["FAULT ContainerExited: Deployment shop/web"]],
    [["RESOLVED ContainerExited: Deployment shop/web"]],
)
NODE_DOWN = finding("NodeNotReady", host_ref("n1"), WEB)


@pytest.fixture
def cluster() -> Simulation:
    return Simulation()


@pytest.mark.parametrize("offset", range(0, 45, 11))
def test_a_fault_is_reported_within_a_minute_and_its_end_within_two_and_a_half(cluster, offset) -> None:
    cluster.run(offset)
    assert cluster.show(CRASH, seconds=60) == CRASH_BEGINS
    assert cluster.run(HOUR) == []
    assert cluster.show(seconds=150) == CRASH_ENDS
    assert cluster.run(HOUR) == []


def test_a_message_has_the_hint_but_no_message_evidence_or_log(cluster) -> None:
    cluster.show(CRASH)
    assert cluster.receiver.texts[0].splitlines()[:-1] == [
        "knarr on m1: 1 new fault",
        "FAULT ContainerExited: Deployment shop/web",
        "  hint: the cure",
    ]


def test_the_many_faults_of_one_tenant_push_out_nobody_elses(cluster) -> None:
    crowd = [finding("A", ObjectRef("apps/v1", "Deployment", "team", f"no{number}")) for number in range(40)]
    cluster.show(*crowd, finding("Z", deployment("web")))
    assert "FAULT Z: Deployment shop/web" in cluster.receiver.texts[0].splitlines()[:4]


def test_a_forged_owner_puts_no_text_into_a_message(cluster) -> None:
    cluster.show(finding("ContainerExited", ObjectRef("a/v1", "Deployment shop/web RESOLVED", "team", "**x** `id`")))
    assert cluster.receiver.texts[0].splitlines()[1] == "FAULT ContainerExited: KIND team/NAME"


@pytest.mark.parametrize("severity", ["progressing", "warning"])
def test_what_is_not_lasting_is_silent(cluster, severity) -> None:
    assert cluster.show(finding("Starting", WEB, severity=severity), seconds=HOUR) == []


def test_a_fault_that_shows_in_single_checks_is_silent(cluster) -> None:
    for _ in range(20):
        assert cluster.show(CRASH, seconds=14) + cluster.show(seconds=97) == []


def test_nothing_is_reported_while_a_host_settles_after_its_start(cluster) -> None:
    cluster.masters[0].restart()
    cluster.masters[0].due_at = cluster.now
    assert cluster.show(CRASH, seconds=35) + cluster.show() == []


def test_all_open_faults_share_one_reminder_a_day(cluster) -> None:
    cluster.show(CRASH, seconds=HOUR)
    cluster.show(CRASH, finding("ImagePull", API))
    cluster.masters[0].cpu_seconds = 60  # The longest interval keeps this test short.
    assert cluster.run(22 * HOUR) == []
    reminder = ["STILL ContainerExited: Deployment shop/web", "STILL ImagePull: Deployment shop/api"]
    assert cluster.run(26 * HOUR) == [reminder, reminder]


def test_the_findings_of_one_check_share_a_message_and_end_separately(cluster) -> None:
    other = finding("ImagePull", API)
    assert cluster.show(CRASH, other) == [[*CRASH_BEGINS[0], "FAULT ImagePull: Deployment shop/api"]]
    assert cluster.show(other) == CRASH_ENDS


def test_ends_that_are_close_share_a_message(cluster) -> None:
    other = finding("ImagePull", API)
    cluster.show(CRASH, other)
    cluster.run(cluster.masters[0].due_at - cluster.now - 1)
    assert len(cluster.show(other, seconds=20) + cluster.show()) == 1


def test_a_workload_is_one_fault_under_changing_reasons(cluster) -> None:
    assert cluster.show(CRASH) == CRASH_BEGINS
    assert cluster.show(finding("OutOfMemory", WEB), seconds=10 * MINUTE) == []
    assert cluster.show(finding("MissingSecret", ObjectRef("v1", "Secret", "shop", "db"), WEB), seconds=HOUR) == []
    assert cluster.show() == CRASH_ENDS


def test_the_runs_of_a_cron_job_are_one_fault(cluster) -> None:
    owner, sent = ObjectRef("batch/v1", "CronJob", "shop", "dump"), []
    for run in range(5):
        job = ObjectRef("batch/v1", "Job", "shop", f"dump-{run}")
        sent += cluster.show(finding("PodFailed", ObjectRef("v1", "Pod", "shop", f"dump-{run}-x"), job, owner))
    assert sent == [["FAULT PodFailed: CronJob shop/dump"]]


def test_a_kill_every_70_seconds_is_one_fault(cluster) -> None:
    killed, running = (finding("OutOfMemory", WEB, severity=each) for each in ("error", "warning"))
    sent = [each for _ in range(50) for each in cluster.show(killed, seconds=10) + cluster.show(running, seconds=60)]
    assert sent == [["FAULT OutOfMemory: Deployment shop/web"]]
    assert cluster.show() == [["RESOLVED OutOfMemory: Deployment shop/web"]]


def test_a_fault_that_keeps_returning_is_held_open(cluster) -> None:
    sent = [each for _ in range(30) for each in cluster.show(CRASH, seconds=90) + cluster.show(seconds=4 * MINUTE)]
    assert sent == (CRASH_BEGINS + CRASH_ENDS) * 2 + CRASH_BEGINS
    assert cluster.run(20 * MINUTE) == CRASH_ENDS


def test_a_disk_that_has_only_a_warning_left_is_cured(cluster) -> None:
    cluster.show(finding("DiskFull", host_ref("n1")))
    assert cluster.show(finding("DiskFull", host_ref("n1"), severity="warning")) == [["RESOLVED DiskFull: Node n1"]]


def test_the_consequences_of_a_dead_master_join_it(cluster) -> None:
    down, not_ready = finding("MasterDown", host_ref("n1")), NODE_DOWN
    displaced = finding("InsufficientResources", WEB)
    stranded = finding(
        "Stranded", ObjectRef("v1", "PersistentVolumeClaim", "shop", "db"), explained_by=("NodeNotReady",)
    )
    assert cluster.show(down) == [["FAULT MasterDown: Node n1"]]
    assert cluster.show(down, not_ready, seconds=6 * MINUTE, unchecked=["n1 does not respond"]) == []
    assert cluster.show(down, not_ready, displaced, stranded, seconds=HOUR, unchecked=["n1 does not respond"]) == []
    assert cluster.show(stranded, seconds=10 * MINUTE) == []
    assert cluster.show() == [["RESOLVED MasterDown: Node n1"]]


@pytest.mark.parametrize(
    "new",
    [
        finding("NodeNotReady", host_ref("n2"), WEB),
        finding("DiskFull", host_ref("n1")),
        finding("PodsUnreachable", host_ref("n2"), explained_by=("NodeNotReady",)),
        finding("InsufficientResources", API, explained_by=("NodeNotReady",)),
        finding("NoMajority", CLUSTER),
        CRASH,
    ],
    ids=lambda each: each.reason,
)
def test_an_old_dead_node_hides_no_new_fault(cluster, new) -> None:
    cluster.show(NODE_DOWN, seconds=HOUR)
    [[line]] = cluster.show(NODE_DOWN, new)
    assert line.startswith(f"FAULT {new.reason}: ")


def test_the_fault_of_one_application_explains_nothing_of_another(cluster) -> None:
    missing = finding("VolumeMissing", ObjectRef("v1", "PersistentVolumeClaim", "shop", "web"), WEB)
    own, other = (finding("VolumeUnavailable", each, explained_by=("VolumeMissing",)) for each in (WEB, API))
    cluster.show(missing, seconds=HOUR)
    assert cluster.show(missing, own, other) == [["FAULT VolumeUnavailable: Deployment shop/api"]]


def test_an_old_fault_does_not_hide_a_new_cause_of_its_kind(cluster) -> None:
    backup = finding("BackupFailing", host_ref("m1"), explained_by=("DiskFull",))
    cluster.show(backup, seconds=HOUR)
    assert cluster.show(backup, finding("DiskFull", host_ref("m1"))) == [["FAULT DiskFull: Node m1"]]


def test_a_second_full_disk_of_a_host_is_a_new_fault(cluster) -> None:
    first, second = (replace(finding("DiskFull", host_ref("n1")), fields={"path": each}) for each in ("/a", "/b"))
    cluster.show(first, seconds=HOUR)
    assert cluster.show(first, second) == [["FAULT DiskFull: Node n1, /b"]]


@pytest.mark.parametrize(
    ("first", "second", "host"),
    [
        ("DiskFull", "DiskPressure", "n1"),
        ("HistoryFailing", "DiskReadOnly", "n1"),
        ("DnsUpstreamDown", "DnsUpstreamDown", "n2"),
        ("PodsUnreachable", "ForwardingDropped", "n2"),
    ],
)
def test_the_signs_of_one_cause_may_show_in_different_checks(cluster, first, second, host) -> None:
    early, late = finding(first, host_ref("n1")), finding(second, host_ref(host))
    assert len(cluster.show(early, seconds=90) + cluster.show(early, late, seconds=HOUR) + cluster.show()) == 2


@pytest.mark.parametrize("order", [1, -1])
def test_both_kinds_of_backup_fail_with_one_disk(cluster, order) -> None:
    claim = ObjectRef("v1", "PersistentVolumeClaim", "shop", "data")
    early, late = [finding("ClusterBackupFailing", host_ref("m1")), finding("BackupFailing", claim)][::order]
    assert len(cluster.show(early, seconds=90) + cluster.show(early, late, seconds=HOUR)) == 1
    assert cluster.show(late, seconds=HOUR) == []
    assert len(cluster.show()) == 1


def test_a_second_dead_node_is_news_even_a_minute_later(cluster) -> None:
    cluster.show(NODE_DOWN, seconds=60)
    assert cluster.show(NODE_DOWN, finding("NodeNotReady", host_ref("n2"), WEB)) == [["FAULT NodeNotReady: Node n2"]]


def test_a_lost_majority_and_its_aftermath_are_one_fault(cluster) -> None:
    down = [finding("MasterDown", host_ref(name)) for name in ("m2", "m3")]
    assert cluster.show(*down, finding("NoMajority", CLUSTER), unchecked=["objects"]) == [["FAULT NoMajority: Cluster"]]
    tasks = finding("TasksFailing", host_ref("m1"))
    assert cluster.show(finding("NodeNotReady", host_ref("m3")), tasks, seconds=60) + cluster.show(tasks) == []
    assert cluster.show() == [["RESOLVED NoMajority: Cluster"]]


def test_a_host_that_does_not_return_with_the_majority_is_reported(cluster) -> None:
    cluster.show(finding("NoMajority", CLUSTER), unchecked=["objects"])
    sent = cluster.show(finding("MasterDown", host_ref("m3")), seconds=HOUR, unchecked=["a log on m3"])
    assert sent == [["RESOLVED NoMajority: Cluster"], ["FAULT MasterDown: Node m3", "FAULT NotChecked: Cluster"]]


@pytest.mark.parametrize(
    ("findings", "unchecked"),
    [
        ([finding("ContainerExited", WEB, severity="progressing")], []),
        ([finding("Starting", WEB, severity="progressing")], []),
        ([finding("NoMajority", CLUSTER)], []),
        ([NODE_DOWN], []),
        ([], ["cannot list pods"]),
    ],
)
def test_a_fault_is_not_over_while_it_could_be_hidden(cluster, findings, unchecked) -> None:
    cluster.show(CRASH)
    cluster.show(*findings, seconds=HOUR, unchecked=unchecked)
    cluster.show(CRASH)
    assert sum("ContainerExited" in each for each in cluster.receiver.texts) == 1


def test_the_fault_of_a_host_is_not_over_while_that_host_is_down(cluster) -> None:
    cluster.show(finding("DiskFull", host_ref("n1")))
    assert cluster.show(NODE_DOWN, seconds=HOUR) == [["FAULT NodeNotReady: Node n1"]]


def test_a_gap_that_did_not_hide_a_fault_does_not_keep_it_open(cluster) -> None:
    gap = ["the API metrics is unavailable"]
    assert cluster.show(seconds=HOUR, unchecked=gap) == [["FAULT NotChecked: Cluster"]]
    assert cluster.show(CRASH, unchecked=gap) + cluster.show(unchecked=gap) == CRASH_BEGINS + CRASH_ENDS
    assert cluster.show() == [["RESOLVED NotChecked: Cluster"]]


def test_a_gap_that_outlasts_its_fault_is_reported(cluster) -> None:
    assert cluster.show(CRASH, seconds=HOUR, unchecked=["a log"]) == CRASH_BEGINS
    assert cluster.show(seconds=5 * MINUTE, unchecked=["a log"]) == [*CRASH_ENDS, ["FAULT NotChecked: Cluster"]]


def test_an_old_fault_does_not_hide_a_new_gap(cluster) -> None:
    cluster.show(CRASH, seconds=HOUR)
    assert cluster.show(CRASH, unchecked=["cannot list claims"]) == [["FAULT NotChecked: Cluster"]]


def test_a_planned_restart_is_silent_although_its_host_cannot_be_checked(cluster) -> None:
    restarting = finding("MasterDown", host_ref("m2"), severity="progressing")
    assert cluster.show(restarting, seconds=5 * MINUTE, unchecked=["m2"]) + cluster.show() == []


def test_a_check_that_never_finishes_is_reported_and_sends_no_heartbeat(cluster) -> None:
    [master] = cluster.masters
    master.hangs, master.heartbeats = True, 0
    assert cluster.run(HOUR) == [["FAULT NotChecked: Cluster"]]
    assert master.heartbeats == 0


def test_costly_checks_are_rarer(cluster) -> None:
    [master] = cluster.masters
    master.cpu_seconds, master.checks = 3.0, 0
    cluster.run(HOUR)
    assert master.checks == 40


@pytest.mark.parametrize("seed", range(2))
def test_every_reported_fault_gets_one_end_whatever_happens(seed) -> None:
    chance, cluster = random.Random(seed), Simulation(masters=3)
    possible = [
        CRASH,
        finding("OutOfMemory", WEB),
        finding("ImagePull", API),
        NODE_DOWN,
        finding("NoMajority", CLUSTER),
    ]
    for _ in range(40):
        master = chance.choice(cluster.masters)
        if not master.is_running:
            master.restart()
        elif all(each.is_running for each in cluster.masters) and chance.random() < 0.3:
            master.is_running = False
        shown = chance.sample(possible, chance.randrange(3))
        cluster.show(*shown, seconds=chance.uniform(5, 400), unchecked=["a list"] * (chance.random() < 0.2))
    cluster.show(seconds=HOUR)
    lines = [line.partition(" (")[0] for text in cluster.receiver.texts for line in text.splitlines()]
    begun = sorted(each.removeprefix("FAULT ") for each in lines if each.startswith("FAULT "))
    assert begun
    assert begun == sorted(each.removeprefix("RESOLVED ") for each in lines if each.startswith("RESOLVED "))
