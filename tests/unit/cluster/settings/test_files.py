"""Goal: a configuration file that cannot be used is refused with its reason, and files that others can replace are
named. Method: real files."""

import json
import os

import pytest
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import admission, config_file, exposed_files


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("#" * 99, "is larger than"),
        ("logs: 1", "logs must be a mapping"),
        ("detach: true", "cannot be set in a file"),
        ("labels: {a: 1, a: 2}", "names a twice"),
        ("taints: {a: 1}", "must be a list"),
        ("port: !secret 1", "unsupported tag"),
        ("port: ''", "has no value"),
        ("logs-store: {url: 'http://a', url: 'http://b'}", "url is given twice"),
        ("logs-store: {ca-file: /a}", "url is missing"),
    ],
)
def test_an_unusable_file_is_refused(tmp_path, monkeypatch, text, said):
    monkeypatch.setattr(config_file, "BYTES_MAX", 80)
    (tmp_path / "config.yaml").write_text(text)
    with pytest.raises(Refusal, match=said):
        config_file.read(f"{tmp_path}/config.yaml")


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("", {}),
        ("logs:", {}),
        ("port: ! 1", {"port": 1}),
        ("audit-log-path: none", {"audit_log_path": "none"}),
        ("logs: {forward: [null]}", {"logs_forward": ("none",)}),
        ("labels: [a=b, null]", {"labels": ("a=b",)}),
    ],
)
def test_empty_and_special_values(tmp_path, text, values):
    (tmp_path / "config.yaml").write_text(text)
    assert config_file.read(f"{tmp_path}/config.yaml").values == values


@pytest.mark.parametrize(("user", "exists"), [(0, True), (0, False), (1000, True)])
def test_the_hosts_file_is_roots(tmp_path, monkeypatch, user, exists):
    path = str(tmp_path if exists else tmp_path / "none")
    monkeypatch.setattr(config_file, "DEFAULT_PATH", path)
    monkeypatch.setattr(os, "geteuid", lambda: user)
    assert config_file.default_path() == (path if exists and not user else None)


def test_an_admission_manifest_that_others_can_write_is_named(tmp_path):
    plugin = {"name": next(iter(admission.PLUGINS)), "configuration": {admission.DIRECTORY: str(tmp_path)}}
    saved = json.dumps(["admission_control_config_file", "/nonexistent", json.dumps({"plugins": [plugin]})])
    config = Config("/d", "m1", "192.0.2.1", admission_control_config_file="/nonexistent", security_files=(saved,))
    (tmp_path / "a.yaml").touch(0o600)
    assert exposed_files.warnings(config) == []
    (tmp_path / "a.yaml").chmod(0o666)
    (warning,) = exposed_files.warnings(config)
    assert warning.startswith(f"{tmp_path} is not protected") and "a.yaml" in warning


def test_nobody_is_told_to_protect_the_null_device():
    assert exposed_files.warnings(Config("/d", "m1", "192.0.2.1", config_file=os.devnull)) == []
