"""Goal: a host starts with the settings that its flags, file and last start give, and every mistake in the file is
located. Method: a start is `configure` and `save`; no process runs."""

import json
import os
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from knarr.agent.node.pressure import THRESHOLDS
from knarr.cluster import address, lifecycle, startup
from knarr.cluster.api import masters
from knarr.cluster.config import Config, is_primary, load, resolve_config, resolve_data_dir
from knarr.cluster.hosts import join_request
from knarr.cluster.pki.prepare import forget_previous_address
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import config_file, log_config
from knarr.cluster.supervision import node_netns
from knarr.kits.system import trusted_paths
from knarr.logs.settings import LogEndpoint, LogSettings
from knarr.settings import node_settings


class Machine:
    def __init__(self, directory: Path) -> None:
        self.data_dir = str(directory / "data")
        self.file = directory / "config.yaml"
        self.address = "192.168.1.10"
        self.warnings: list[str] = []

    def start(self, text: str | None = None, path: Path | None = None, **flags: Any) -> Config:
        if text is not None:
            (path or self.file).write_text(text)
        self.warnings.clear()
        request = startup.merge_settings(self.data_dir, str(path) if path else None, flags, self.warnings.append)
        config = startup.configure(request, self.warnings.append)
        forget_previous_address(config)
        config.save()
        return config


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    made = Machine(tmp_path)
    monkeypatch.setattr(config_file, "DEFAULT_PATH", str(made.file))
    monkeypatch.setattr(trusted_paths, "os", SimpleNamespace(**vars(os)))  # It still trusts the test's real user.
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(address, "source_address", lambda _host: made.address)
    monkeypatch.setattr(address, "is_local", lambda text: text == made.address)
    return made


def test_the_documented_example_is_read(machine: Machine) -> None:
    page = (Path(__file__).parents[3] / "docs" / "operating" / "configuration.md").read_text()
    config = machine.start(re.findall(r"```yaml\n(.*?)```", page, re.S)[0])
    assert (config.max_pods, config.pod_max_pids, config.node_ports) == (200, 4096, (20000, 22767))
    assert node_settings.parse_reserved(config.system_reserved) == {"cpu": "500m", "memory": "512Mi"}
    assert node_settings.parse_thresholds(config.eviction_hard) == {
        "memory.available": "500Mi",
        "nodefs.available": "10%",
    }
    assert load(machine.data_dir) == config


def test_the_two_families_may_be_a_list(machine: Machine) -> None:
    config = machine.start("cluster-cidr: [10.42.0.0/16, fd00:1::/56]\nservice-cidr: 10.43.0.0/16, fd00:2::/112")
    assert (config.ipv6_cluster_cidr, config.ipv6_service_cidr) == ("fd00:1::/56", "fd00:2::/112")


def test_a_stub_domain_may_have_several_servers(machine: Machine) -> None:
    config = machine.start("dns-stub-domains: [Corp.=192.0.2.1, 'corp=[fd00::1]:5353', consul=127.0.0.1:8600]")
    assert node_settings.parse_stub_domains(config.dns_stub_domains, "cluster.local", "10.96.0.10") == {
        "corp": [("192.0.2.1", 53), ("fd00::1", 5353)],
        "consul": [("127.0.0.1", 8600)],
    }


def test_the_accepted_signals_are_those_that_the_agent_measures() -> None:
    assert set(node_settings.SIGNALS) == set(THRESHOLDS)


@pytest.mark.parametrize(
    ("text", "field", "value"),
    [
        ("# nothing\n---\n", "max_pods", 110),
        ("\ufeffmax-pods: '0'\r\n", "max_pods", 0),
        ("node-name: 007", "node_name", "007"),
        ("labels: {gpu: no, v: 1.10, empty: }", "labels", ("gpu=no", "v=1.10", "empty=")),
        ("labels: a=b, c=d", "labels", ("a=b", "c=d")),
        ("tls-san:\n# - a.example", "tls_san", ()),
        ("cluster-domain: Corp.Example.", "cluster_domain", "corp.example"),
        ('{"control-plane-only": true}', "control_plane_only", True),
    ],
)
def test_values_are_read_as_written(machine: Machine, text: str, field: str, value: object) -> None:
    assert getattr(machine.start(text), field) == value


def test_relative_paths_start_at_the_file(machine: Machine) -> None:
    assert machine.start("resolv-conf: dns.conf").resolv_conf == str(machine.file.with_name("dns.conf"))


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("maxPods: 5", "nearest valid key is max-pods"),
        ("node-labels: [a=b]", "nearest valid key is labels"),
        ("port: 7000", "port is already set in line 1"),
        ("detach: true", "cannot be set in a file"),
        ("max-pods: true", "must be a whole number"),
        ("max-pods: [5]", "must be a single value"),
        ("max-pods: -5", "max-pods -5 is out of range"),
        ("max-pods:", "has no value"),
        ("max-pods 5\nruntime: cri", "could not find expected ':'"),
        ("\tmax-pods: 5", "indent with spaces"),
        ("node-name: !env name", "unsupported tag"),
        ("labels: {a: b, a: c}", "names a twice"),
        ("labels: &a [*a]", "contains itself"),
        ("taints: {a: b}", "must be a list"),
        ("control-plane-only: maybe", "true or false"),
        ("pod-routing: wireguard", "auto, vxlan"),
        ("max-container-restart-period: 301", "out of range"),
        ("pod-max-pids: 5000000", "out of range"),
        ("system-reserved: memory=500m", "not a valid amount"),
        ("system-reserved: memory=1e999999999", "not a valid amount"),
        ("system-reserved: gpu=1", "cpu, memory"),
        ("eviction-hard: memory.available<120%", "not a valid amount"),
        ("dns-stub-domains: corp=ns.corp", "is invalid"),
        ("dns-stub-domains: corp=192.0.2.1:0", "is invalid"),
        ("dns-stub-domains: a..b=192.0.2.1", "is invalid"),
        ("dns-stub-domains: a.cluster.local=192.0.2.1", "the cluster's own domain"),
        ("dns-stub-domains: corp=10.96.0.10", "the cluster's DNS itself"),
        ("service-node-port-range: 9-8", "not a port range"),
        ("cluster-domain: a_b", "not a DNS domain"),
        ("service-cidr: 10.244.0.0/20", "overlap"),
        ("logs: off", "logs must be a mapping"),
        ("logs: {retention: 7d}", "nearest valid key is logs.max-age"),
        ("logs: {collect: maybe}", "logs.collect must be true or false"),
        ("logs.max-age: 7", "logs.max-age '7' is not a duration"),
        ("logs.max-age: 0d", "not a duration"),
        ("logs.max-size: 2 GB", "not a size"),
        ("logs.max-size: 500m", "not a size"),
        ("logs.max-size: 2", "at least 16Mi"),
        ("logs.store:", "logs.store has no value"),
        ("logs.store: logs.example:9428", "is not a URL"),
        ("logs.store: http://a:99999", "is not a URL"),
        ("logs.store: http://a,http://b", "is not a URL"),
        ("logs.store: forward://a", "not an HTTP URL"),
        ("logs.store: [http://a]", "must be a single value"),
        ("logs.store: {ca-file: a}", "url is missing"),
        ("logs.store: {url: 'http://a', ca-file: a}", "certificates need TLS"),
        ("logs.store: {url: 'https://a', ca-file: a}", "cannot be read: No such file"),
        ("logs.store: {url: 'https://a', ca-file: config.yaml}", "is not a PEM certificate"),
        ("logs.store: https://a,cert-file=a", "belong together"),
        ("logs.store: https://a,basic-auth-file=config.yaml", "must have one line"),
        ("logs.forward: tcp://a:24224", "forward://HOST:PORT"),
        ("logs.forward: forward://a/b", "has a path"),
        ("logs.forward: forward://a,headers-file=b", "need HTTP"),
        ("logs.forward: http://a,tag=b", "needs the Forward protocol"),
        ("logs.forward: [http://a, http://a/]", "names http://a twice"),
        ("logs.forward: [none, http://a]", "is not a URL"),
        ("token: secret", "only for joining"),
        ("server: https://192.168.1.2", "knarr join"),
    ],
)
def test_a_mistake_is_reported_with_file_and_line(machine: Machine, line: str, message: str) -> None:
    with pytest.raises(Refusal) as raised:
        machine.start(f"port: 6443\n{line}\n")
    assert raised.value.message.startswith(f"{machine.file}, line 2: ") and message in raised.value.text()


@pytest.mark.parametrize("text", ["logs:\n  store: http://a/", "logs.store: http://a", "logs-store: {url: 'http://a'}"])
def test_a_key_of_the_logs_section_may_be_nested_dotted_or_like_its_flag(machine: Machine, text: str) -> None:
    assert log_config.log_settings(machine.start(text)) == LogSettings(store=LogEndpoint("http://a"))


def test_log_settings_are_read_and_a_lost_file_does_not_stop_the_next_start(machine: Machine) -> None:
    token = machine.file.with_name("token")
    token.write_text("Authorization: Bearer hunter2\r\n")
    config = machine.start(
        "logs:\n  collect: no\n  max-age: 1d12h\n  max-size: 1.5Gi\n  forward:\n  - forward://a,tag=b\n"
        "  - url: https://[::1]:4318\n    headers-file: token\n"
    )
    receivers = LogEndpoint("forward://a", tag="b"), LogEndpoint("https://[::1]:4318", headers_file=str(token))
    assert log_config.log_settings(config) == LogSettings(False, 36 * 3600, 3 << 29, None, receivers)
    assert "hunter2" not in config.paths.config.read_text()
    token.unlink()
    assert machine.start() == config


@pytest.mark.parametrize(
    "item",
    [
        "https://me:hunter2@a",
        "https://a?token=hunter2",
        "https://a,password=hunter2",
        "{url: 'https://a', headers: {Authorization: hunter2}}",
    ],
)
def test_a_secret_in_a_receiver_is_rejected_at_its_line_and_not_repeated(machine: Machine, item: str) -> None:
    with pytest.raises(Refusal, match=r"line 4: logs\.forward: .*basic-auth-file") as raised:
        machine.start(f"logs:\n  forward:\n  - http://b\n  - {item}\n")
    assert "hunter2" not in raised.value.text()


def test_a_joined_host_keeps_the_receivers_of_logs_until_they_are_set_to_none(machine: Machine) -> None:
    machine.start("logs: {store: 'http://a', forward: ['http://b']}", role="node", join="192.168.1.2:6443")
    assert machine.start("logs:").logs_forward == ("http://b",)
    assert "warning: logs.forward is no longer in the file, but stays http://b" in machine.warnings
    assert log_config.log_settings(machine.start("logs: {store: none, forward: []}")) == LogSettings()


def test_a_joining_host_may_repeat_the_clusters_receivers_but_not_name_others(machine: Machine) -> None:
    told = json.loads(json.dumps(machine.start("logs.forward: http://b").shared()))
    assert join_request.inherit_settings(told, {"logs_forward": ("http://b",)}) == told
    with pytest.raises(Refusal, match="--logs-forward is http://b in this cluster"):
        join_request.inherit_settings(told, {"logs_forward": ("http://c",)})
    with pytest.raises(Refusal, match="--logs-store is none in this cluster"):  # as an older master says it
        join_request.inherit_settings(join_request.SHARED_DEFAULTS, {"logs_store": "http://a"})


def test_a_flag_overrides_the_file_until_that_key_is_edited(machine: Machine) -> None:
    assert machine.start("max-pods: 10", max_pods=20).max_pods == 20
    assert machine.start().max_pods == machine.start("max-pods: 10\npod-max-pids: 99").max_pods == 20
    assert machine.warnings == [f"warning: an earlier --max-pods still overrides {machine.file}, line 1"]
    assert machine.start("max-pods: 30").max_pods == 30
    assert machine.start("max-pods: 10").max_pods == 10


def test_a_removed_key_gets_its_default_unless_data_depends_on_it(machine: Machine) -> None:
    machine.start("max-pods: 10\nnode-name: kept", pod_max_pids=99, labels=("a=b",))
    config = machine.start("labels: []")
    assert (config.max_pods, config.node_name, config.pod_max_pids, config.labels) == (110, "kept", 99, ())
    assert machine.warnings == [
        "warning: node-name is no longer in the file, but stays kept",
        "warning: max-pods is no longer in the file, so it goes back to its default; it was 10",
    ]


def test_a_file_that_has_become_empty_is_refused(machine: Machine) -> None:
    machine.start("")
    machine.start("snapshot-dir: /mnt/backups\nsnapshot-retention: 28")
    with pytest.raises(Refusal, match="is empty, but had snapshot-dir, snapshot-retention"):
        machine.start("")
    assert load(machine.data_dir).snapshot_retention == 28
    assert machine.start("{}").snapshot_dir is None and len(machine.warnings) == 2


def test_a_joined_node_keeps_its_name_and_the_clusters_settings(machine: Machine) -> None:
    machine.start("node-name: a\npod-routing: vxlan", role="node", join="192.168.1.2:6443")
    assert machine.start("node-name: a").pod_routing == "vxlan"
    with pytest.raises(Refusal, match="line 1: node-name cannot change"):
        machine.start("node-name: b")


def test_a_named_file_is_read_again_and_its_loss_is_survived(machine: Machine, tmp_path: Path) -> None:
    named = tmp_path / "named.yaml"
    machine.start("max-pods: 10", named)
    named.write_text("max-pods: 11")
    assert machine.start("max-pods: 12").max_pods == 11
    named.unlink()
    assert machine.start().max_pods == 11 and "is gone" in machine.warnings[0]
    with pytest.raises(Refusal, match="cannot be read"):
        machine.start(path=named)
    assert machine.start(path=Path(os.devnull)).max_pods == 110


def test_other_commands_find_the_data_directory_despite_other_mistakes(machine: Machine) -> None:
    assert is_primary(machine.start("data-dir: data\nmax-pods: 10"))
    machine.file.write_text("data-dir: data\nmax-pods: many\nnonsense: 1")
    assert load(None).max_pods == 10
    machine.file.write_text("datadir: data")
    with pytest.raises(Refusal, match="unknown key"):
        resolve_data_dir(None)


def test_the_default_file_of_another_cluster_is_not_used(machine: Machine) -> None:
    assert machine.start("data-dir: other\nmax-pods: 10").max_pods == 110


def test_a_detected_address_follows_the_host_but_not_to_loopback(machine: Machine) -> None:
    for machine.address in ("192.168.1.10", "192.168.1.11", "192.168.1.12"):
        config = machine.start()
        assert masters.save_addresses(config, [f"{config.node_ip}:6443"]) == [f"{machine.address}:6443"]
    machine.address = "127.0.0.1"
    with pytest.raises(Refusal, match="no other one was found"):
        machine.start()


def test_a_given_address_stays_until_detection_is_requested(machine: Machine) -> None:
    machine.start(node_ip=machine.address)
    machine.address = "192.168.1.11"
    assert machine.start().node_ip == "192.168.1.10"
    assert machine.start(node_ip="auto").node_ip == "192.168.1.11"


def test_one_of_several_masters_follows_its_address_too(machine: Machine) -> None:
    masters.save_addresses(machine.start(), ["192.168.1.20:6443"])
    machine.address = "192.168.1.11"
    assert machine.start().node_ip == "192.168.1.11"


@pytest.mark.parametrize("change", [{"runtime": "docker"}, {"runtime": "hollow"}, {"cri": "/s"}, {"node_name": "b"}])
def test_a_change_that_would_abandon_pods_needs_down(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, change: dict[str, str]
) -> None:
    machine.start(node_name="a")
    changed = resolve_config(machine.data_dir, change)
    lifecycle.refuse_abandoning_pods(changed)
    monkeypatch.setattr(node_netns, "find", lambda _config: os.open(os.devnull, os.O_RDONLY))
    lifecycle.refuse_abandoning_pods(resolve_config(machine.data_dir, {"max_pods": 5}))
    with pytest.raises(Refusal, match="cannot change while pods of node a may be running"):
        lifecycle.run_preflight(changed, machine.warnings.append)


def test_a_server_in_the_file_of_a_first_master_gets_a_warning(machine: Machine) -> None:
    machine.start()
    assert machine.start("server: https://192.168.1.2").join == ""
    assert len(machine.warnings) == 1 and "line 1: server has no effect" in machine.warnings[0]


@pytest.mark.parametrize(
    ("key", "text", "problem"),
    [("kubeconfig", "$HOME/config", "variables are not expanded"), ("snapshot-dir", "none", "cannot be switched off")],
)
def test_what_is_not_meant_as_a_path_is_rejected_unless_in_use(
    machine: Machine, key: str, text: str, problem: str
) -> None:
    with pytest.raises(Refusal, match=f"line 1: {key} .*{problem}"):
        machine.start(f"{key}: {text}")
    field, path = key.replace("-", "_"), str(machine.file.parent / text)
    machine.start("", **{field: path})
    assert getattr(machine.start(f"{key}: {text}"), field) == path


def test_a_new_host_obeys_ufw_and_an_upgraded_one_keeps_its_ports_open(machine: Machine) -> None:
    config = machine.start("{}")
    assert config.ufw == load(machine.data_dir).ufw == "obey"
    saved = json.loads(config.paths.config.read_text())
    del saved["ufw"]
    config.paths.config.write_text(json.dumps(saved))
    assert machine.start("{}").ufw == "bypass"
    assert machine.start("ufw: obey").ufw == "obey"
