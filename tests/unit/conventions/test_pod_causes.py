"""Goal: the cause in a pod's message is found by its code, whatever the words, and in the words of release 0.5."""

import pytest
from knarr.conventions.pod_causes import PodCause, VolumeReport, cause_in, volume_report_in
from knarr.volumes.disk.local_volumes import VolumeUnavailable

MOUNT = 'MountVolume.SetUp failed for volume "data" : '


@pytest.mark.parametrize("cause", PodCause)
def test_a_code_is_found_in_a_wrapped_message_and_outranks_the_words(cause):
    assert cause_in(MOUNT + cause.message("this needs CDI")) is cause


def test_a_message_of_the_kubelet_has_no_cause():
    message = MOUNT + 'local volume "pv": path "/mnt" does not exist'
    assert cause_in(message) is volume_report_in(message) is None


def test_the_report_of_a_volume_is_read_back_without_its_cure():
    error = VolumeUnavailable("pv", "any words", "run `reboot`", PodCause.VOLUME_BUSY)
    assert volume_report_in(f"{MOUNT}{error}") == VolumeReport(PodCause.VOLUME_BUSY, "pv", "any words")


@pytest.mark.parametrize(
    ("problem", "cause"),
    [
        ("it is being moved", PodCause.VOLUME_BUSY),
        ("its directory is in the bin as 1a2b", PodCause.VOLUME_IN_BIN),
        ("its directory /data/pv is missing", PodCause.VOLUME_UNAVAILABLE),
    ],
)
def test_the_report_of_a_0_5_agent_is_understood(problem, cause):
    assert volume_report_in(f'{MOUNT}local volume "pv": {problem}; to fix: wait') == VolumeReport(cause, "pv", problem)
