"""Goal: the agent finds a sandbox's CNI result, even if it is late. Method: a directory of results."""

import json

from knarr.network.attachments import LocalPod, LocalPods


def test_a_missing_result_is_looked_for_again(tmp_path):
    local = LocalPods(lambda: [LocalPod({"spec": {}}, "late", ("10.244.0.7",))], tmp_path)
    assert local.results() == {}
    (tmp_path / "results").mkdir()
    (tmp_path / "results" / "late.json").write_text(json.dumps({"result": {"interfaces": []}}))
    assert list(local.results()) == ["late"]
