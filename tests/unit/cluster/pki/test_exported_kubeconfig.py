"""Goal: the setting `kubeconfig` renews what knarr wrote, and harms nothing else. Method: real files and keys."""

import json
import shutil

import pytest
from knarr.cluster.config import resolve_config
from knarr.cluster.hosts import deletion
from knarr.cluster.pki import host_certificates
from knarr.cluster.refusal import Refusal
from knarr.files.documents import documents

OTHER = {
    "clusters": [{"name": "prod", "cluster": {"server": "https://127.0.0.1:1"}}],
    "users": [{"name": "kubernetes-admin", "user": {"token": "t"}}],
    "contexts": [{"name": "prod", "context": {"cluster": "prod", "user": "kubernetes-admin"}}],
}


def start(file):
    given = {"node_name": "a", "node_ip": "127.0.0.1", "kubeconfig": str(file)}
    config = resolve_config(str(file.parent / "data"), given)
    host_certificates.ensure(config)
    config.save()
    return config


def read(file):
    return next(documents(file.read_bytes()))


@pytest.mark.parametrize(
    "text", [json.dumps(OTHER), json.dumps(OTHER | {"clusters": [{"name": "knarr"}]}), "notes", "a: [", "clusters: 1"]
)
def test_a_new_setting_that_names_the_file_of_another_is_refused(tmp_path, text):
    file = tmp_path / "config"
    file.write_text(text)
    with pytest.raises(Refusal, match="knarr did not write it"):
        start(file)
    assert file.read_text() == text and not (tmp_path / "data").exists()


def test_a_host_starts_and_is_deleted_without_touching_a_file_that_replaced_its_own(tmp_path, capsys):
    file = tmp_path / "config"
    start(file)
    file.write_text(json.dumps(OTHER))
    deletion.delete_data(start(file))
    assert read(file) == OTHER and "is not updated" in capsys.readouterr().err


@pytest.mark.parametrize("is_edited", [False, True])
def test_a_new_cluster_renews_its_entries_and_keeps_those_of_the_user(tmp_path, is_edited):
    file = tmp_path / "config"
    file.touch()
    shutil.rmtree(start(file).data_dir)
    before = read(file)
    if is_edited:
        before["contexts"][0]["context"]["namespace"] = "shop"
        before["clusters"] += OTHER["clusters"]
        file.write_text(json.dumps(before))
    config = start(file)
    after = read(file)
    own = read(config.paths.admin_kubeconfig)
    assert after["users"] == own["users"] != before["users"]
    assert after["clusters"] == own["clusters"] + before["clusters"][1:] and after["contexts"] == before["contexts"]
    deletion.delete_data(config)
    assert file.exists() == is_edited


def test_the_entries_of_another_knarr_cluster_are_saved_before_they_are_replaced(tmp_path, capsys):
    file = tmp_path / "config"
    shutil.rmtree(start(file).data_dir)
    other = file.read_bytes()
    for _ in range(2):
        start(file)
    (copy,) = tmp_path.glob("config.*")
    assert copy.read_bytes() == other != file.read_bytes() and copy.stat().st_mode & 0o777 == 0o600
    assert capsys.readouterr().err.count(str(copy)) == 1
