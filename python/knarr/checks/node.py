"""The faults that this host's running node reports."""

import json
import time
from collections.abc import Iterator

from knarr.checks.host import Host
from knarr.checks.result import Result, from_finding, ok
from knarr.client.resources import NODES
from knarr.cluster.api import admin_client
from knarr.cluster.config import Config, load
from knarr.cluster.supervision.processes import role_process
from knarr.conventions.node_faults import node_findings


def check_running_node(config: Config, _host: Host) -> Iterator[Result]:
    """Report the faults in this host's Node, if the agent runs. Raises OSError if the Node cannot be read."""
    if not role_process(config, "agent"):
        return
    running = load(config.data_dir)  # The settings being checked may have another name or port.
    body, failure = admin_client.probe(running, NODES.path("", running.node_name))
    if body is None:
        raise OSError(failure)
    findings = node_findings(json.loads(body), time.time())
    yield from map(from_finding, findings) if findings else [ok(f"node {running.node_name} reports no fault")]
