"""Goal: a cluster ships and searches its logs when it is set up as docs/guides/logs.md says. Method: the page's
commands and configurations on a hollow cluster, with loopback instead of their addresses. Its agent ships knarr's own
logs; the lines of pods come from a store in the test's process."""

import asyncio
import json
import os
import re
import signal
import time
from dataclasses import replace

import pytest
from knarr.cluster import startup
from knarr.cluster.settings import log_config
from knarr.logs.settings import LogSettings

from tests.cluster.log_shipping.receivers import Collector, VictoriaLogs, certificates, source
from tests.support.clusters import KNARR, ROOT, WORKER, Cluster, cluster, eventually, run
from tests.support.polling import until

SERVICE_ADDRESS = "10.96.0.20"


def example(section, language):
    page = (ROOT / "docs" / "guides" / "logs.md").read_text()
    return re.search(rf"^#+ {section}\n.*?^```{language}\n(.*?)```", page, re.S | re.M)[1]


def test_the_examples_of_settings_and_forwarding_are_valid(tmp_path):
    def settings(section):
        (tmp_path / "config.yaml").write_text(example(section, "yaml"))
        request = startup.merge_settings(str(tmp_path), str(tmp_path / "config.yaml"), {"node_ip": "127.0.0.1"}, print)
        return log_config.log_settings(startup.configure(request, print))

    certificates(tmp_path)
    (tmp_path / "ca.crt").rename(tmp_path / "fluentd-ca.crt")
    (tmp_path / "otel.headers").write_text("Authorization: Bearer token\n")
    assert settings("Settings") == LogSettings(max_age_seconds=3 * 86400, max_bytes=10 << 30)
    assert [(each.uses_http, each.uses_tls) for each in settings("Forwarding").forward] == [(False, True), (True, True)]


@pytest.fixture(scope="module")
def shipping(tmp_path_factory):
    """The cluster, its VictoriaLogs, and its Forward receiver."""
    directory = tmp_path_factory.mktemp("shipping")
    (directory / "deploy").symlink_to(ROOT / "deploy")
    commands = example("Large clusters", "sh").replace(SERVICE_ADDRESS, "127.0.0.1")
    files, _, objects = commands.partition("\nknarr ")

    def shell(script, **environment):
        done = run("sh", "-ec", f"cd {directory}\n{script}", PATH=f"{KNARR.parent}:{os.environ['PATH']}", **environment)
        assert done.code == 0, done.err

    shell(f"{files}\ncp logs.crt tls.crt")
    with VictoriaLogs(directory).running() as victoria, Collector(directory / "collector").running() as collector:
        config = directory / "config.yaml"
        config.write_text(example("Large clusters", "yaml").replace(f"{SERVICE_ADDRESS}:9428", victoria.address))
        flags = "--config", str(config), "--logs-forward", collector.endpoint.url
        with cluster(directory, f"127.1.{WORKER}.26", "hollow", *flags) as made:
            shell(f"knarr {objects}", KUBECONFIG=str(made.kubeconfig), HOME=str(directory))
            yield replace(made, program=str(KNARR)), victoria, collector


def write_own_log(made: Cluster, *lines):
    with (made.data_dir / "logs" / "supervisor.log").open("a") as file:
        file.writelines(f"{line}\n" for line in lines)


def test_the_manifest_runs_a_restricted_pod_behind_its_service(shipping):
    made, *_ = shipping
    get = "get", "-n", "knarr-logs"
    eventually(lambda: made.json(*get, "statefulset", "victorialogs")["status"].get("readyReplicas"))
    eventually(lambda: made.json(*get, "endpoints", "victorialogs").get("subsets"))
    assert made.json(*get, "service", "victorialogs")["spec"]["clusterIP"] == SERVICE_ADDRESS
    assert set(made.json(*get, "secret", "victorialogs")["data"]) == {"password", "tls.crt", "tls.key"}


def test_the_command_finds_the_lines_of_a_node_that_is_gone_under_the_same_permissions(shipping, node):
    made, victoria, _ = shipping
    node.write(source(), ["timeout in an earlier namespace of this name"])
    made.ok("create", "namespace", "shop")
    node.clock = time.time_ns()
    node.write(source(), ["a timeout", "fine"])
    node.write(source("bank"), ["secret timeout"])

    async def ship():
        async with node.shipping(LogSettings(store=victoria.endpoint)):
            await until(node.count)

    asyncio.run(ship())
    made.ok("create", "role", "logs", "-n", "shop", "--verb=get", "--resource=pods/log")
    made.ok("create", "rolebinding", "logs", "-n", "shop", "--role=logs", "--user=ann")
    eventually(lambda: made.ok("logs", "-A", "--grep", "timeout").count("timeout") == 3)
    found = made.ok("logs", "--as=ann", "-n", "shop", "--grep", "timeout|secret", "--since=24h", "-o", "json")
    assert [(line["node"], line["message"]) for line in map(json.loads, found.splitlines())] == [("a", "a timeout")]
    for scope in ("-nbank", "-A", "--system"):
        assert "cannot get resource" in made.fails("logs", "--as=ann", scope, "--grep", "timeout")


def test_a_failing_receiver_is_shown_and_gets_every_line_after_the_agent_was_killed(shipping):
    made, _, collector = shipping
    write_own_log(made, "marker 1")
    eventually(lambda: "marker 1" in collector.texts())
    collector.kill()
    write_own_log(made, "marker 2")
    failing = eventually(lambda: made.status()["node"].get("failingTasks"))
    assert collector.endpoint.url in failing and "knarr:" not in json.dumps(made.status())
    conditions = {each["type"]: each["status"] for each in made.json("get", "node", made.node)["status"]["conditions"]}
    assert (conditions["Ready"], conditions["TasksFailing"]) == ("True", "True")
    metrics = made.ok("get", "--raw", f"/api/v1/nodes/{made.node}/proxy/metrics")
    assert f'knarr_log_shipping_failing{{receiver="{collector.endpoint.url}"}} 1\n' in metrics

    os.kill(made.pid("agent"), signal.SIGKILL)
    write_own_log(made, "marker 3")
    collector.start()
    markers = ["marker 1", "marker 2", "marker 3"]
    eventually(lambda: list(dict.fromkeys(text for text in collector.texts() if text in markers)) == markers)
    eventually(lambda: "failingTasks" not in made.status()["node"])
    eventually(lambda: re.findall(r"marker \d", made.ok("logs", "--system", "--grep", "^marker")) == markers)
