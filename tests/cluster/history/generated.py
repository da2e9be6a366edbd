"""Generated writes by several users, with kills of the server in between. Afterwards, the past at each revision must
equal a list that was taken then, and the history must name the same users as the audit log."""

import json
import os
import random
import signal
from contextlib import suppress
from operator import itemgetter
from pathlib import Path

from knarr.apiserver.history.options import PATH
from knarr.apiserver.history.secrets import blank_values

from tests.support.clusters import Cluster, cluster, eventually

NAMESPACE = "default"
USERS = ("alice", "bob", "carol")
RULE = {"level": "Metadata", "users": ["kubernetes-admin"], "verbs": ["create", "patch", "delete"]}
POLICY = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [RULE], "omitStages": ["RequestReceived"]}
WRITTEN = {
    "configmaps": "/api/v1",
    "secrets": "/api/v1",
    "services": "/api/v1",
    "deployments": "/apis/apps/v1",
}
LISTED = WRITTEN | {"pods": "/api/v1", "replicasets": "/apis/apps/v1"}  # Controllers write these meanwhile.


def path_of(plural: str) -> str:
    return f"{LISTED[plural]}/namespaces/{NAMESPACE}/{plural}"


def content(plural: str, name: str, step: int) -> dict:
    """It differs for each step."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "a", "image": f"a:{step}"}]}}
    body = {
        "configmaps": {"data": {"step": str(step)}},
        "secrets": {"stringData": {"step": str(step)}},
        "services": {"spec": {"selector": labels, "ports": [{"port": step + 1}]}},
        "deployments": {"spec": {"selector": {"matchLabels": labels}, "template": template}},
    }[plural]
    return body | {"metadata": {"name": name}}


def get(master: Cluster, path: str) -> dict:
    code, answer = master.http("GET", path)
    assert code == 200, answer
    return answer


def all_changes(master: Cluster, query: str = "") -> list[dict]:
    """Oldest first."""
    changes, before = [], 0
    while True:
        page = get(master, f"{PATH}?{query}&before={before}")
        assert not page["gaps"]
        changes += page["changes"]
        if not (before := page["next"]):
            return changes[::-1]


def is_ready(master: Cluster) -> bool:
    with suppress(OSError):
        return master.http("GET", "/readyz")[0] == 200
    return False


class Run:
    def __init__(self, master: Cluster, audit_log: Path, seed: int) -> None:
        self.master = master
        self.audit_log = audit_log
        self.random = random.Random(seed)
        self.existing: set[tuple[str, str]] = set()
        self.lists: list[tuple[str, dict]] = []
        self.writes = 0

    def write(self) -> None:
        plural, name = self.random.choice(list(WRITTEN)), f"o{self.random.randrange(3)}"
        path, body = f"{path_of(plural)}/{name}", content(plural, name, self.writes)
        headers = {"Impersonate-User": self.random.choice(USERS), "Impersonate-Group": "system:masters"}
        if (plural, name) not in self.existing:
            code, answer = self.master.http("POST", path_of(plural), body, headers=headers)
            self.existing.add((plural, name))
        elif self.random.random() < 0.3:
            code, answer = self.master.http("DELETE", path, headers=headers)
            self.existing.remove((plural, name))
        else:
            merge = "application/merge-patch+json"
            code, answer = self.master.http("PATCH", path, body, content_type=merge, headers=headers)
        assert code < 300, answer
        self.writes += 1
        for listed in (plural, self.random.choice(list(LISTED))):
            self.lists.append((listed, get(self.master, path_of(listed))))

    def audited(self) -> list[tuple[str, str, str, str]]:
        lines = self.audit_log.read_text().splitlines(keepends=True)
        events = (json.loads(line) for line in lines if "impersonatedUser" in line and line.endswith("\n"))
        target = itemgetter("resource", "name")
        return [
            (each["impersonatedUser"]["username"], each["verb"], *target(each["objectRef"]))
            for each in sorted(events, key=itemgetter("requestReceivedTimestamp"))
        ]

    def await_audit_log(self) -> None:
        eventually(lambda: len(self.audited()) == self.writes, step=0.01)

    def kill_server(self) -> None:
        self.await_audit_log()  # Its queue would die with the server.
        killed = self.master.pid("server")
        os.kill(killed, signal.SIGKILL)
        eventually(lambda: not os.path.exists(f"/proc/{killed}") and is_ready(self.master))

    def check(self) -> None:
        for plural, then in self.lists:
            if plural == "secrets":
                blank_values(then)
            revision = then["metadata"]["resourceVersion"]
            past = get(self.master, f"{PATH}/at/{revision}{path_of(plural)}")
            assert past["items"] == then["items"], f"{plural} at {revision}"
        self.await_audit_log()
        edits = [each for each in all_changes(self.master, f"namespace={NAMESPACE}") if each["name"].startswith("o")]
        assert [(each["user"], each["verb"], each["resource"], each["name"]) for each in edits] == self.audited()


def check_generated_run(folder: Path, address: str, *flags: str, seed: int, writes: int, kills: int) -> None:
    policy, log = folder / "policy.yaml", folder / "audit.log"
    policy.write_text(json.dumps(POLICY))
    auditing = f"--audit-policy-file={policy}", f"--audit-log-path={log}"
    with cluster(folder, address, "hollow", *auditing, *flags) as master:
        run = Run(master, log, seed)
        kill_steps = set(run.random.sample(range(writes // 4, writes), kills))
        for step in range(writes):
            run.write()
            if step in kill_steps:
                run.kill_server()
        run.check()
