"""Goal: a key or flag of k3s gets the hint that fits, and none is misread. Method: files and command lines."""

import re

import pytest
from click.testing import CliRunner
from knarr.cli.root import root
from knarr.cluster.config import resolve_config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import config_file
from knarr.settings import k3s_settings, parsing


def test_hints_name_only_settings_that_exist_and_hide_none():
    named = {name for hint in k3s_settings.HINTS.values() for name in re.findall("<(.*?)>", hint)}
    assert named <= config_file.KEYS.keys()
    assert not k3s_settings.HINTS.keys() & config_file.KEYS.keys()
    parts = {hint.removeprefix("write ") for hint in k3s_settings.PART_HINTS.values() if hint.startswith("write ")}
    assert parts <= set(parsing.PARTS)


def test_all_keys_of_a_file_are_named_at_once(tmp_path):
    path = tmp_path / "config.yaml"
    path.write_text("cluster-init: true\ndata-dir: /data\nnode-label+: [a=b]\nwrite-kubeconfig-mode: '0644'\n")
    with pytest.raises(Refusal) as raised:
        config_file.read(str(path))
    lines = raised.value.text().splitlines()
    assert [re.findall(r"line (\d): unknown key '(.*)'", each) for each in lines[::2]] == [
        [("1", "cluster-init")],
        [("3", "node-label+")],
        [("4", "write-kubeconfig-mode")],
    ]
    assert "knarr join --master" in lines[1] and lines[3] == "hint: use labels" and "access.md" in lines[5]
    assert config_file.data_dir(str(path)) == "/data"


@pytest.mark.parametrize(
    ("values", "hint"),
    [
        ({"disable": ("traefik",)}, "knarr ingress enable"),
        ({"disable": ("servicelb",)}, "write load-balancer"),
        ({"docker": "true"}, "--runtime docker"),
        ({"docker": "--node-name=a"}, "--runtime docker"),
    ],
)
def test_a_shared_name_with_a_value_of_k3s_is_refused(values, hint, tmp_path):
    with pytest.raises(Refusal) as raised:
        resolve_config(str(tmp_path), {"node_ip": "127.0.0.1", **values})
    assert hint in raised.value.hint


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("up --node-label=a=b", "use --labels"),
        ("init --cluster-init", "remove it"),
        ("join --node-taint a=b:NoSchedule", "use --taints"),
        ("join -t secret", "remove it"),
        ("check --docker", "use unix://"),
        ("check --no-such-flag", None),
        ("status --node-label=a=b", None),
    ],
)
def test_a_flag_gets_the_hint_where_settings_are_taken(line, hint):
    result = CliRunner().invoke(root, line.split())
    assert result.exit_code == 2
    assert f"hint: {hint}" in result.output if hint else "k3s" not in result.output


@pytest.mark.parametrize("entry", ["server/db", "agent/k3scontroller.kubeconfig"])
def test_the_data_directory_of_k3s_is_recognized(tmp_path, entry):
    (tmp_path / entry).mkdir(parents=True)
    with pytest.raises(Refusal, match="is the data directory of k3s"):
        resolve_config(str(tmp_path), {"node_name": "a", "node_ip": "127.0.0.1"})
    assert "data directory of k3s" in CliRunner().invoke(root, ["check", f"--data-dir={tmp_path}"]).exception.message
