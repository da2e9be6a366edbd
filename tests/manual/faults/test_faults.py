"""Goal: each lasting fault is named within three minutes, and sends one message and one at its end. A healthy state
sends none.

Method: real faults on hosts in network namespaces. The scenarios mostly wait, so all that are selected run at once, in
threads. A test only waits for its scenario. With -s, it prints the times.
"""

import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.manual.faults import disk_faults as disks
from tests.manual.faults import host_faults as hosts
from tests.manual.faults import network_faults as network
from tests.manual.faults import workload_faults as workloads
from tests.manual.faults.site import Site
from tests.manual.faults.trial import Trial, interrupted

Scenario = Callable[[Trial], None]

FAULTS: list[Scenario] = [
    network.firewall_drops_forwarded_packets,
    network.packets_of_pods_are_lost,
    network.large_packets_are_lost,
    network.upstream_dns_is_dead,
    network.cluster_domains_differ,
    network.firewall_blocks_the_api_for_pods,
    network.default_route_is_lost,
    network.search_domain_has_a_wildcard,
    hosts.clock_of_a_master_is_ahead,
    hosts.node_with_the_only_replica_is_down,
    hosts.one_of_three_masters_is_down,
    hosts.only_two_masters,
    hosts.majority_is_lost,
    disks.backup_disk_is_unmounted,
    disks.backup_disk_is_read_only,
    disks.volume_fills_the_data_disk,
    disks.volumes_disk_is_full,
    disks.volumes_disk_has_no_inodes,
    disks.volumes_disk_is_read_only,
    disks.volume_has_io_errors,
    workloads.last_run_failed,
    workloads.failed_runs_leave_no_job,
    workloads.hung_run_blocks_the_next,
    workloads.quota_keeps_runs_from_starting,
    workloads.memory_runs_out_again_and_again,
    workloads.container_crashes_in_a_loop,
    workloads.certificate_has_expired,
    workloads.rollout_is_stuck_beside_old_pods,
    workloads.claim_is_pending,
    workloads.webhook_is_down,
    workloads.deletion_of_a_namespace_hangs,
    workloads.target_port_is_wrong,
    workloads.ingress_leads_to_no_service,
    workloads.secret_of_a_running_pod_is_deleted,
    workloads.claim_is_mounted_beside_the_data,
    workloads.client_keeps_an_old_cluster_ip,
]
HEALING_FAULTS: list[Scenario] = [network.rules_are_flushed, network.forwarding_is_switched_off]
#: The evidence is the same in a healthy state, so these are only warnings.
UNCERTAIN_FAULTS: list[Scenario] = [
    workloads.child_process_is_killed_for_memory,
    workloads.host_network_pod_names_a_service,
]
HEALTHY_STATES: list[Scenario] = [
    hosts.master_restarts_as_planned,
    hosts.node_is_cordoned,
    hosts.node_is_drained,
    workloads.deployment_is_parked,
    workloads.rollout_is_in_progress,
    workloads.container_starts_slowly,
    workloads.job_has_finished,
    workloads.job_passes_on_retry,
    workloads.good_run_follows_a_failed_one,
    workloads.cron_job_is_suspended,
    workloads.claim_is_unused,
    workloads.killed_worker_is_replaced,
    workloads.empty_claim_waits_beside_a_cache,
    workloads.client_follows_a_new_cluster_ip,
    workloads.policy_keeps_a_pod_from_the_api,
]
Trials = dict[Scenario, Future[Trial]]


def name_of(scenario: Scenario) -> str:
    return scenario.__name__.replace("_", "-")


def play(scenario: Scenario, trial: Trial) -> Trial:
    try:
        scenario(trial)
    except Exception:  # noqa: BLE001 - its test reports it, with the timeline
        trial.problems.append(traceback.format_exc())
    (trial.site.folder / f"{trial.name}.txt").write_text("\n".join([*trial.problems, trial.timeline(), ""]))
    return trial


def play_alone(scenario: Scenario, folder: Path, images: Path) -> Trial:
    with ExitStack() as stack:
        return play(scenario, Trial(name_of(scenario), Site(folder, images, stack)))


@pytest.fixture(scope="module")
def trials(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, images: Path) -> Iterator[Trials]:
    folder = tmp_path_factory.mktemp("faults")
    selected = [item.callspec.params["scenario"] for item in request.session.items if item.path == request.path]
    sharing = [each for each in selected if each.__module__ == workloads.__name__]
    started: Trials = {}
    with ExitStack() as stack, ThreadPoolExecutor(len(selected)) as pool:
        # The healthy states have a cluster apart from the faults, so that its exit code is 0 too.
        for name, group in (("broken", FAULTS), ("healthy", HEALTHY_STATES + UNCERTAIN_FAULTS)):
            if members := [each for each in sharing if each in group]:
                site = Site(folder / name, images, stack)
                site.observe(site.add_host())
                namespaces = [name_of(each) for each in members]
                started |= {each: pool.submit(play, each, Trial(name_of(each), site, namespaces)) for each in members}
        for number, each in enumerate(selected):
            if each not in sharing:
                started[each] = pool.submit(play_alone, each, folder / str(number), images)
        yield started
        interrupted.set()


def check(trials: Trials, scenario: Scenario) -> None:
    trial = trials[scenario].result()
    print(f"\n{scenario.__name__}:", ", ".join(f"{step} {seconds:.0f} s" for step, seconds in trial.seconds.items()))
    if trial.problems:
        pytest.fail("\n".join([*trial.problems, trial.timeline(), f"the logs: {trial.site.folder}"]), pytrace=False)


@pytest.mark.parametrize("scenario", FAULTS)
def test_a_fault_is_named_and_sends_two_messages(trials: Trials, scenario: Scenario) -> None:
    check(trials, scenario)


@pytest.mark.parametrize("scenario", HEALING_FAULTS)
def test_a_fault_that_heals_sends_nothing(trials: Trials, scenario: Scenario) -> None:
    check(trials, scenario)


@pytest.mark.parametrize("scenario", UNCERTAIN_FAULTS)
def test_an_uncertain_fault_is_a_warning(trials: Trials, scenario: Scenario) -> None:
    check(trials, scenario)


@pytest.mark.parametrize("scenario", HEALTHY_STATES)
def test_a_healthy_state_raises_no_alarm(trials: Trials, scenario: Scenario) -> None:
    check(trials, scenario)
