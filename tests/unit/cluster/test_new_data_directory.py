"""Goal: mirrors can be set before a host's first start, and outlast a start that fails."""

import pytest
from knarr.cluster.paths import Paths
from knarr.cluster.pki.prepare import is_unused, make_data_dir, remove_partial_cluster
from knarr.cluster.refusal import Refusal


def test_a_new_data_directory_may_hold_the_registries_and_nothing_else(tmp_path):
    paths = Paths(tmp_path)
    (tmp_path / "registries.yaml").write_text("{}")
    make_data_dir(paths)
    assert is_unused(paths)
    (tmp_path / "notes").touch()
    assert not is_unused(paths)
    with pytest.raises(Refusal, match="is not empty"):
        make_data_dir(paths)


def test_a_failed_first_start_keeps_the_registries(tmp_path):
    (tmp_path / "registries.yaml").write_text("{}")
    (tmp_path / "pki").mkdir()
    remove_partial_cluster(Paths(tmp_path), existed=True)
    assert [path.name for path in tmp_path.iterdir()] == ["registries.yaml"]
