"""Goal: the commands of docs/operating/audit.md work, a failing backend shows in `knarr status`, and all masters audit,
on both stores. Method: hollow clusters."""

import json
import os
import re
from contextlib import ExitStack

import pytest
from knarr.apiserver.audit.webhook import Webhook
from knarr.client.audit_files import read_webhook

from tests.support.audit_receiver import receiving
from tests.support.clusters import KNARR, ROOT, Cluster, cluster, eventually, free_port, run
from tests.support.etcds import etcd

BLOCKS = re.findall(r"```(?:yaml|sh)\n(.*?)```", (ROOT / "docs" / "operating" / "audit.md").read_text(), re.DOTALL)


def status(made):
    return run(KNARR, "status", "--data-dir", made.data_dir)


def request(made, audit_id):
    assert made.http("GET", "/api/v1/namespaces/default", headers={"Audit-ID": audit_id})[0] == 200


def test_the_manual_works_and_a_full_disk_is_reported(tmp_path):
    policy, settings, commands = (re.sub("/etc/knarr|/var/log/knarr", str(tmp_path), block) for block in BLOCKS)
    config, log = tmp_path / "config.yaml", tmp_path / "audit.log"
    config.touch()
    with cluster(tmp_path, "127.0.0.71", "hollow", f"--config={config}") as made:
        (tmp_path / "audit-policy.yaml").write_text(policy.replace("level: Metadata", "level: Meta"))
        config.write_text(settings)
        done = run(KNARR, "check", "--data-dir", made.data_dir)
        assert done.code == 1 and "audit-policy.yaml, line 13: rules[3].level: must be one of" in done.err, done

        (tmp_path / "audit-policy.yaml").write_text(policy)
        script = re.sub(r"knarr (down|up|status)", rf"\g<0> --data-dir {made.data_dir}", commands)
        script = re.sub(r"sleep 1; (.*)", r"until \1; do sleep 0.05; done", script)
        done = run("sh", "-ec", script, PATH=f"{KNARR.parent}:{os.environ['PATH']}", KUBECONFIG=str(made.kubeconfig))
        assert done.code == 0, done
        [event] = [json.loads(line) for line in done.out.splitlines() if line.startswith("{")]
        assert (event["verb"], event["objectRef"]["resource"], event["level"]) == ("create", "secrets", "Metadata")
        assert re.search(rf"audit +{log} \(\d+ events, 0 lost\)\n", done.out)

        (tmp_path / "audit-policy.yaml").write_text(policy.replace("level: Metadata", "level: Request"))
        assert "audit-policy.yaml, or a file that it names, has changed; restart" in status(made).out

        (tmp_path / "full").symlink_to("/dev/full")
        (tmp_path / "full").rename(log)
        request(made, "while-full")
        done = eventually(lambda: (done := status(made)).code and done)
        assert f"audit events cannot be delivered to {log}: No space left on device" in done.err
        log.unlink()
        eventually(lambda: status(made).code == 0)
        request(made, "last")
        assert made.down().code == 0
        assert {"while-full", "last"} <= {json.loads(line)["auditID"] for line in log.read_text().splitlines()}


@pytest.mark.parametrize("store", ["embedded", "etcd"])
def test_a_joining_master_audits_too_and_one_that_stops_is_reported(tmp_path, store):
    policy = tmp_path / "policy.yaml"
    policy.write_text(BLOCKS[0])
    with ExitStack() as stack:
        receiver = stack.enter_context(receiving(tmp_path))
        flags = [f"--audit-policy-file={policy}", f"--audit-webhook-config-file={receiver.kubeconfig}"]
        flags += [f"--audit-log-path={tmp_path}/a/data/logs/audit.log"]
        flags += stack.enter_context(etcd(tmp_path / "etcd")).flags if store == "etcd" else []
        first = stack.enter_context(cluster(tmp_path / "a", "127.0.0.72", "hollow", *flags))
        told = json.loads(run(KNARR, "init", "-o", "json", "--data-dir", first.data_dir).out)
        for name in ("policy.yaml", "webhook.yaml", "token"):  # another host does not have them
            (tmp_path / name).unlink()
        second = Cluster(tmp_path / "b", "127.0.0.73", free_port("127.0.0.73"), "hollow", node="node-2")
        join = (
            KNARR, "join", "--master", "--server", told["server"], "--ca-hash", told["ca_hash"], "--token",
            told["master_token"], "--data-dir", second.data_dir, "--node-ip", second.address, "--port",
            str(second.port), "--node-name", second.node, "--runtime", "hollow",
        )  # fmt: skip
        stack.callback(second.down, "--purge")
        done = run(*join)
        assert done.code == 0, done.err
        request(second, "at-second")
        eventually(lambda: "at-second" in (second.data_dir / "logs" / "audit.log").read_text())
        eventually(lambda: first.status()["security"] == {"differences": {}, "notCompared": []})
        eventually(lambda: receiver.has("at-second"))
        assert second.down().code == 0

        second.flags = ("--audit-webhook-config-file=none",)
        done = second.up()
        assert done.code == 0 and "--audit-webhook-config-file changes on this master only" in done.err, done
        eventually(lambda: f"master node-2 differs from {first.node} in audit-webhook-config-file" in status(first).err)


def test_the_webhook_uses_a_renewed_token_after_a_rejection(tmp_path):
    with receiving(tmp_path) as receiver:
        (tmp_path / "token").write_text("expired")
        webhook = Webhook(read_webhook(str(receiver.kubeconfig)), str(receiver.kubeconfig))
        (tmp_path / "token").write_text("secret")
        with pytest.raises(OSError, match="401"):
            webhook.write(b'{"auditID": "a"}\n')
        webhook.write(b'{"auditID": "a"}\n')
        assert receiver.has("a")
