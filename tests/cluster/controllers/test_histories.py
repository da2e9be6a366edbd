"""Goal: knarr's controllers and scheduler decide as Kubernetes' do when changes arrive in the middle of others.

Method: replays a sample of random sequences, which `python -m tests.peers.oracle.histories --record` recorded on
Kubernetes. After each step, it waits until the objects are as in the recording.
"""

from tests.peers.oracle.histories.history import SAMPLE, read
from tests.peers.oracle.histories.replay import replay
from tests.support.polling import DEADLINE_SECONDS


def test_recorded_sequences_lead_to_the_same_objects() -> None:
    sample = read(SAMPLE)
    assert sample
    found = replay(sample, DEADLINE_SECONDS)
    assert not found, "\n".join(map(str, found))
