"""Goal: the cause in a pod's message is found by its code, whatever the words."""

import pytest
from knarr.conventions.pod_causes import PodCause, VolumeReport, cause_in, volume_report_in
from knarr.volumes.disk.local_volumes import VolumeUnavailable

MOUNT = 'MountVolume.SetUp failed for volume "data" : '


@pytest.mark.parametrize("cause", PodCause)
def test_a_code_is_found_in_a_wrapped_message(cause):
    assert cause_in(MOUNT + cause.message("this needs CDI")) is cause


def test_a_message_of_the_kubelet_has_no_cause():
    message = MOUNT + 'local volume "pv": path "/mnt" does not exist'
    assert cause_in(message) is volume_report_in(message) is None


def test_the_report_of_a_volume_is_read_back_without_its_cure():
    error = VolumeUnavailable("pv", "any words", "run `reboot`", PodCause.VOLUME_BUSY)
    assert volume_report_in(f"{MOUNT}{error}") == VolumeReport(PodCause.VOLUME_BUSY, "pv", "any words")
