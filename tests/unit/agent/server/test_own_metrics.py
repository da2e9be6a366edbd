"""Goal: the node's /metrics count its pods and tell when its certificates expire. Method: workers as values."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from knarr.agent import node_config
from knarr.agent.runtime import ContainerState
from knarr.agent.server import node_metrics
from knarr.settings.declarations import Settings

from tests.support.scrapes import Scrape

CONFIG = node_config("/none", "n", "")
NO_PODS = SimpleNamespace(all_workers=list, parked={})


def worker(sandboxes, states, volumes):
    return SimpleNamespace(
        sandboxes=dict(enumerate(SimpleNamespace(ready=ready) for ready in sandboxes)),
        containers=dict(enumerate(SimpleNamespace(state=state) for state in states)),
        volume_states=lambda: [("plugin", is_ready) for is_ready in volumes],
    )


def test_pods_containers_and_volumes_are_counted():
    running, exited = ContainerState.RUNNING, ContainerState.EXITED
    workers = [worker([False, True], [running, running, exited], [True, False]), worker([], [], [False])]
    workers.append(worker([], [], []))
    table = SimpleNamespace(all_workers=lambda: workers, parked={"uid": None})
    scrape = Scrape(node_metrics.render(CONFIG, table, 0, {}))
    assert [scrape.total(f"kubelet_{name}") for name in ("running_pods", "running_containers", "desired_pods")] == [
        1,
        2,
        4,
    ]
    assert scrape.total("volume_manager_total_volumes", state="desired_state_of_world") == 3
    assert scrape.total("volume_manager_total_volumes", state="actual_state_of_world") == 1


@pytest.mark.parametrize(("file", "content", "failures"), [(None, "", []), ("f", "2", [2]), ("f", "damaged", [0])])
def test_certificates_have_kubelet_s_metrics(tmp_path, monkeypatch, file, content, failures):
    monkeypatch.setattr(node_metrics.process_metrics, "certificate_expiry", lambda _: {"agent": 1500, "ca": 9000})
    monkeypatch.setattr(node_metrics, "time", SimpleNamespace(time=lambda: 1000))
    (tmp_path / "f").write_text(content)
    config = replace(CONFIG, pki_dir=tmp_path, renewal_failures=file and tmp_path / file)
    scrape = Scrape(node_metrics.render(config, NO_PODS, 0, {}))
    assert scrape.values("knarr_certificate_expiration_timestamp_seconds") == [1500, 9000]
    assert scrape.values("kubelet_certificate_manager_client_ttl_seconds") == [500]
    assert scrape.values("kubelet_certificate_manager_server_ttl_seconds") == []
    assert scrape.values("kubelet_server_expiration_renew_errors") == failures


def test_the_log_store_s_values_are_declared_once_for_each_name():
    logs = {'lines_total{a="1"}': 1, "size_bytes": 2, 'lines_total{a="2"}': 3}
    scrape = Scrape(node_metrics.render(CONFIG, NO_PODS, 0, logs))
    assert (scrape.types["lines_total"], scrape.types["size_bytes"]) == ("counter", "gauge")
    assert scrape.values("lines_total") == [1, 3]


@pytest.mark.parametrize(("limit", "shown"), [(-1, -1), (0, -1), (100, 100)])
def test_configz_shows_no_pid_limit_as_kubelet_does(limit, shown):
    config = replace(CONFIG, settings=Settings(pod_max_pids=limit))
    assert node_metrics.configz(config, "systemd")["kubeletconfig"]["podPidsLimit"] == shown
