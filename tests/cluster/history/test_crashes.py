"""Goal: the history stays complete and exact when the server is killed. Method: a short run of generated.py."""

from tests.cluster.history.generated import check_generated_run


def test_the_past_and_the_users_are_right_after_a_kill(tmp_path):
    check_generated_run(tmp_path, "127.0.0.162", seed=1, writes=40, kills=1)
