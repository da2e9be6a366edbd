"""Goal: only a few modules import the core, and its stub matches it. Method: the imports of every module; mypy's
stubtest, which compares the stub with the built extension; and the classes that the bindings register."""

import ast
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "python" / "knarr"
# the modules that may use the core; all others go through them
IMPORTERS = {
    "agent/daemons/containerd.py": "the program of a sandbox, which the core carries",
    "agent/log_store/collector.py": "the log store",
    "agent/log_store/search.py": "its searches",
    "agent/log_store/shipping.py": "encoded batches of the log store",
    "agent/log_store/sources.py": "labels that the containers of a pod share",
    "agent/log_store/shipping_transports.py": "the responses of OTLP",
    "agent/runtime/docker/streams.py": "SPDY, for streams that a CRI runtime would serve",
    "agent/server/dispatch.py": "the node's HTTPS server",
    "apiserver/admission_manifests.py": "policies and webhooks from files",
    "conventions/pod_amounts.py": "quantities that keep their units",
    "apiserver/aggregation/aggregator.py": "the connections to aggregated API servers",
    "apiserver/aggregation/monitor.py": "the documents that are read through them",
    "apiserver/encryption/manager.py": "the encryption of the store",
    "apiserver/encryption/state.py": "the record of its keys",
    "apiserver/history": "the record of changes, and the requests to other masters for it",
    "plan_engine/scheduling.py": "the scheduler of a plan's copy",
    "apiserver/health.py": "the gateway's health checks",
    "apiserver/log_search/victorialogs.py": "queries and rows of VictoriaLogs",
    "apiserver/metrics.py": "the metrics of the store",
    "apiserver/slow_syncs.py": "the durations of the store's syncs",
    "apiserver/context.py": "the types of the parts that routes use",
    "apiserver/leader_tasks.py": "the store's leadership",
    "apiserver/policies.py": "the type check of CEL",
    "apiserver/registry.py": "the machinery and the gateway",
    "apiserver/quota.py": "the quota of the store",
    "apiserver/routes/webhook_trial.py": "the TLS verifier of real calls to webhooks",
    "apiserver/running_pods.py": "a view that picks the fields of pods for their metrics",
    "apiserver/server.py": "the composition of the server",
    "cluster/hosts/join_request.py": "the feature level of this build",
    "files/encryption_file.py": "the ids of keys",
    "apiserver/audit/__init__.py": "the start of the audit log",
    "apiserver/audit/backend.py": "the queues of audit events",
    "client/audit_files.py": "the transport to the audit webhook",
    "client/feed.py": "the feed of an agent",
    "client/follow.py": "views that the transport feeds",
    "client/http.py": "the client's transport",
    "client/looping.py": "how an event loop hears of the transport",
    "cluster/settings/authentication.py": "the compiler of claim mappings",
    "apiserver/membership.py": "the requests to other masters",
    "cluster/api/peers.py": "the requests to other masters",
    "cluster/hosts/recovery.py": "the store of a master that begins anew",
    "cluster/store_guard.py": "the trial opening of a stopped master's store",
    "cluster/api/masters.py": "the forwarder",
    "apiserver/upgrade.py": "the feature levels of the store and of this build",
    "cluster/roles/upgrade_countdown.py": "the store's leadership and term",
    "cluster/roles/group_watch.py": "the store's members",
    "cluster/store_copy.py": "the stores between which a cluster moves",
    "cluster/backup/snapshot_file.py": "the store that a snapshot becomes",
    "cluster/settings/store_settings.py": "the check of an external etcd",
    "apiserver/routes/deleted_volumes.py": "the history, for claims that were deleted",
    "agent/log_store/gaps.py": "the log store, to record lost lines",
    "codec.py": "the codecs, for everybody",
    "kits/cron.py": "the reader of cron schedules",
    "controllers/runtime": "views",
    "dashboard/overview.py": "views of all nodes and pods",
    "logs/query.py": "the check of a log search",
    "kits/build_stamp.py": "the version",
    "kits/log_format.py": "the level of the core's log",
    "kits/process_metrics.py": "the metrics that the core keeps for a process, and the dates of certificates",
    "kits/system/memory.py": "the free memory of the core's allocator",
    "kits/text/quantity.py": "quantities",
    "load": "nodes, requests and watches of a load test",
    "network/dns.py": "the name server",
    "pods.py": "what a pod asks for, for controllers and the agent",
    "raft.py": "the replicated store, for programs of users",
    "cluster/roles/scheduler.py": "the scheduler for other API servers",
    "scheduler/snapshot.py": "the scheduler as a library",
    "testing/wires.py": "requests that a failed operator interrupts",
    "values.py": "selectors, durations, name formats and patches, for everybody",
    "sdk/writing.py": "the check of objects before they are sent",
    "sdk/informer.py": "the check of its arguments against the types",
    "apiserver/bootstrap/repair.py": "the machinery's names of objects, to find the deleted ones cheaply",
    "cluster/hosts/restored_store.py": "the objects of a restored store, before a server runs on it",
    "volumes/conventions/backup_states.py": "a view, to read a few fields of thousands of volumes",
    "cluster/roles/server_handover.py": "the store's leadership and the gateway's connections at a planned stop",
}


def importers() -> set[str]:
    """Files that import knarr._core, including imports only for the type checker."""
    found = set()
    for path in PACKAGE.rglob("*.py"):
        if "_core" not in (text := path.read_text()):
            continue
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.ImportFrom):
                names = {f"{node.module}.{alias.name}" for alias in node.names} | {node.module or ""}
            elif isinstance(node, ast.Import):
                names = {alias.name for alias in node.names}
            else:
                continue
            if any(name == "knarr._core" or name.startswith("knarr._core.") for name in names):
                found.add(path.relative_to(PACKAGE).as_posix())
    return found


def test_few_import_the_core() -> None:
    found = importers()
    assert found, "nobody imports the core: this test looks in the wrong place"
    packages = ("apiserver/history/", "controllers/runtime/", "load/")
    strangers = [name for name in found if name not in IMPORTERS and not name.startswith(packages)]
    assert not strangers, f"{strangers} import knarr._core; see IMPORTERS"


def test_the_stub_is_what_the_core_is(tmp_path: Path) -> None:
    # stubtest has no cache, and would check all that knarr/__init__.py imports. The stub imports none of that.
    (tmp_path / "mypy.ini").write_text("[mypy]\n[mypy-knarr]\nfollow_imports = skip\n")
    allowed = ROOT / "tests" / "tidy" / "stubtest.txt"
    command = [sys.executable, "-m", "mypy.stubtest", "knarr._core", "--concise", "--allowlist", str(allowed)]
    command += ["--mypy-config-file", str(tmp_path / "mypy.ini")]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_stub_names_every_class_that_the_bindings_have() -> None:
    """Compare with the sources, so that a missing class is found even if an older core is built."""
    stub = (PACKAGE / "_core.pyi").read_text()
    for path in (ROOT / "rust" / "knarr-py" / "src").rglob("*.rs"):
        text = path.read_text()
        for attributes, name in re.findall(r"#\[pyclass\(([^)]*)\)\]\s+(?:pub(?:\(crate\))? )?struct (\w+)", text):
            renamed = re.search(r'name = "(\w+)"', attributes)
            shown = renamed[1] if renamed else name
            assert f"\nclass {shown}" in stub, f"{path.name} has the class {shown}, _core.pyi has not"
