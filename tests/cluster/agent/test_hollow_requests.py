"""Goal: for the same pods, a hollow node of the profile `agent` sends the requests that the real agent sends, under its
own certificate. Method: both run a Deployment's pod and a Job's in a cluster that audits the nodes' requests."""

import asyncio
import json
import re
from collections import Counter
from dataclasses import replace

from knarr.client import load_kubeconfig
from knarr.client.resources import SERVICES
from knarr.load import workloads
from knarr.load.run import run
from knarr.load.scenario import load_scenario

from tests.support.clusters import cluster
from tests.support.polling import until

POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "rules": [{"level": "Request", "userGroups": ["system:nodes"], "namespaces": ["real", "hollow"]}],
    "omitStages": ["RequestReceived"],
}
STATUS = "patch pods/status"


async def run_pods(client, namespace, own):
    """Returns the Deployment's pod, as it was while it ran."""
    objects = workloads.objects_of(workloads.Deployment(namespace, "web", 1, has_service=False))
    job = workloads.job("batch")
    job["spec"] |= {"parallelism": 1, "completions": 1, "ttlSecondsAfterFinished": None}
    job["spec"]["template"]["metadata"]["annotations"]["knarr.dev/exit-after"] = "0.5"
    await client.create([own(item) for kind, item in objects if kind != SERVICES], namespace=namespace)
    await client.wait("deployment/web", "condition=Available", namespace=namespace)
    [pod] = await client.list("pods", namespace=namespace)
    await client.wait(await client.create(own(job), namespace=namespace), "condition=Complete")
    await client.delete("deployment/web", namespace=namespace)
    await client.wait(pod, "delete")
    return pod


def requests_in(log, namespace):
    """Counts each user's requests by verb, resource, the object's name and an Event's reason."""
    events = {each["auditID"]: each for each in map(json.loads, log.read_text().splitlines())}
    found = Counter()
    for event in events.values():
        target = event["objectRef"]
        if target["namespace"] == namespace:
            resource = "/".join(filter(None, (target["resource"], target.get("subresource"))))
            detail = target.get("name", "") if target["resource"] in ("configmaps", "secrets") else ""
            detail = event["requestObject"]["reason"] if resource == "events" else detail
            found[event["user"]["username"], f"{event['verb']} {resource} {detail}".strip()] += 1
    return found


def field_paths(value, path=""):
    if isinstance(value, dict):
        return {each for key, item in value.items() for each in field_paths(item, f"{path}.{key}")}
    return {each for item in value for each in field_paths(item, path)} if isinstance(value, list) else {path}


async def test_a_hollow_agent_sends_the_requests_of_a_real_one(tmp_path):
    policy, log, pods, sent = tmp_path / "policy.json", tmp_path / "audit.log", {}, {}
    policy.write_text(json.dumps(POLICY))

    async def steps(load):
        await load.client.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "real"}})
        pods["real"], pods["hollow"] = await asyncio.gather(
            run_pods(load.client, "real", dict), run_pods(load.client, "hollow", load.own)
        )

        def have_both_sent_the_same():  # Events and the audit log may lag.
            for name in pods:
                requests = requests_in(log, name)
                [user] = {user for user, _ in requests}
                assert user == f"system:node:{pods[name].spec.nodeName}"
                sent[name] = {request: count for (_, request), count in requests.items()}
            # An agent with a pod network lists these for each new pod. One with the hollow runtime has no network.
            assert sent["hollow"].pop("list networkpolicies") == 2
            assert sent["hollow"] | {STATUS: 0} == sent["real"] | {STATUS: 0}
            return "delete pods" in sent["real"]

        await until(have_both_sent_the_same)

    scenario = replace(
        load_scenario("workloads", {"nodes": 1}), namespace="hollow", pod_start=0.01, steps=(), script=steps
    )
    with cluster(tmp_path, "127.0.0.72", "hollow", f"--audit-policy-file={policy}", f"--audit-log-path={log}") as made:
        await run(scenario, load_kubeconfig(made.kubeconfig), print, print)
    assert {"watch secrets web", "list configmaps kube-root-ca.crt", "create serviceaccounts/token"} <= sent[
        "real"
    ].keys()
    # The real agent sends a status more or less, depending on how fast it starts a pod.
    assert sent["hollow"][STATUS] / 2 <= sent["real"][STATUS] <= sent["hollow"][STATUS] * 2
    assert field_paths(pods["hollow"].status) == field_paths(pods["real"].status)
    assert re.fullmatch(r"load-\w+-1", pods["hollow"].spec.nodeName)
