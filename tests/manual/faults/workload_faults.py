"""Faults and healthy states of applications. They share a cluster of one host, and each has a namespace there."""

import json
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from knarr.agent.host.cgroups import Cgroups

from tests.cluster.diagnosis.manifests import (
    SLEEP,
    claim,
    container,
    cron_job,
    deployment,
    ingress,
    item,
    job,
    mounting,
    pod,
    probe,
    service,
    webhook,
    workload,
)
from tests.manual.faults.applications import (
    SERVE,
    START_SECONDS_MAX,
    await_rollout,
    runs,
    service_answers,
    start_web,
    web,
)
from tests.manual.faults.trial import Trial
from tests.support import x509_samples
from tests.support.polling import eventually

Object = dict[str, Any]
FAIL = "echo the bucket is gone; exit 1"
# containerd misses a kill that comes right before a container's end.
LEAK = "sleep 70; dd if=/dev/zero of=/dev/null bs=200M; sleep 2; exit 137"
SLOW_START_SECONDS = 200
SMALL_MEMORY = {"limits": {"memory": "32Mi"}}
# It grows without bounds as soon as it gets a line.
WORKER = "awk '{ text = $0; while (1) text = text text }' /tmp/work"


class Namespace:
    """A scenario's new namespace."""

    def __init__(self, trial: Trial) -> None:
        self.name = trial.name
        [self.master] = trial.site.hosts
        self.master.ok("create", "namespace", self.name)

    def apply(self, *objects: Object) -> None:
        self.master.apply(*objects, namespace=self.name)

    def ok(self, *arguments: str) -> str:
        return self.master.ok("-n", self.name, *arguments)

    def await_rollout(self, workload: str = "deployment/web") -> None:
        await_rollout(self.master, workload, self.name)

    def start_web(self, **options: Any) -> None:
        start_web(self.master, self.name, **options)

    def runs(self, target: str, script: str) -> bool:
        return runs(self.master, target, script, self.name)

    def answers(self) -> bool:
        return service_answers(self.master, self.name)

    def list(self, resource: str, api: str = "api/v1") -> list[Object]:
        return self.master.http("GET", f"/{api}/namespaces/{self.name}/{resource}")[1]["items"]

    def await_event(self, reason: str) -> None:
        eventually(lambda: any(each["reason"] == reason for each in self.list("events")), START_SECONDS_MAX, step=2)

    def last_success(self) -> str | None:
        [work] = self.list("cronjobs", "apis/batch/v1")
        return work.get("status", {}).get("lastSuccessfulTime")

    def await_next_success(self) -> None:
        before = self.last_success()
        eventually(lambda: self.last_success() != before, START_SECONDS_MAX, step=2)


def _dump(script: str, schedule: str = "* * * * *", **job_fields: Any) -> Object:
    work = cron_job(script, schedule)
    work["spec"]["concurrencyPolicy"] = "Forbid"
    work["spec"]["jobTemplate"]["spec"] |= job_fields
    return work


def _begin_with_dump(trial: Trial, **job_fields: Any) -> Namespace:
    space = Namespace(trial)
    space.apply(_dump("true", **job_fields))
    space.await_next_success()
    trial.begin()
    return space


def _begin_with_web(trial: Trial, **options: Any) -> Namespace:
    space = Namespace(trial)
    space.start_web(**options)
    eventually(space.answers)
    trial.begin()
    return space


def last_run_failed(trial: Trial) -> None:
    space = _begin_with_dump(trial)
    space.apply(_dump(FAIL))
    space.await_event("BackoffLimitExceeded")
    trial.expect_fault("ContainerExited", "CronJob", "work")
    space.apply(_dump("true"))
    space.await_next_success()
    trial.expect_end()


def failed_runs_leave_no_job(trial: Trial) -> None:
    space = _begin_with_dump(trial, ttlSecondsAfterFinished=2)
    space.apply(_dump(FAIL, ttlSecondsAfterFinished=2))
    space.await_event("BackoffLimitExceeded")
    trial.expect_fault("NoRecentSuccess", "CronJob", "work", harm=lambda: not space.list("jobs", "apis/batch/v1"))
    space.apply(_dump("true", ttlSecondsAfterFinished=2))
    space.await_next_success()
    trial.expect_end()


def hung_run_blocks_the_next(trial: Trial) -> None:
    space = _begin_with_dump(trial)
    space.apply(_dump(SLEEP))
    space.await_event("JobAlreadyActive")
    trial.expect_fault("NoRecentSuccess", "CronJob", "work")
    space.apply(_dump("true"))
    [hung] = space.list("cronjobs", "apis/batch/v1")[0]["status"]["active"]
    space.ok("delete", "job", hung["name"])
    space.await_next_success()
    trial.expect_end()


def quota_keeps_runs_from_starting(trial: Trial) -> None:
    space = _begin_with_dump(trial)
    space.apply(item("v1", "ResourceQuota", "small", {"hard": {"pods": "0"}}))
    space.await_event("FailedCreate")
    trial.expect_fault("QuotaExceeded", "ResourceQuota", "small")
    space.ok("delete", "resourcequota", "small")
    space.await_next_success()
    trial.expect_end()


def memory_runs_out_again_and_again(trial: Trial) -> None:
    space = Namespace(trial)
    limits = {"limits": {"memory": "32Mi"}}
    space.apply(deployment(container(resources=limits)))
    space.await_rollout()
    trial.begin()
    space.apply(deployment(container(LEAK, resources=limits)))
    eventually(lambda: "OOMKilled" in str(space.list("pods")), START_SECONDS_MAX, step=2)
    trial.expect_fault("OutOfMemory", "Deployment", "web")
    space.apply(deployment(container(resources=limits)))
    trial.expect_end()


def container_crashes_in_a_loop(trial: Trial) -> None:
    recreate = {"strategy": {"type": "Recreate"}}
    space = _begin_with_web(trial, spec=recreate)
    space.apply(deployment(web("echo no database; exit 3"), spec=recreate))
    trial.expect_fault("ContainerExited", "Deployment", "web", harm=lambda: not space.answers())
    space.ok("rollout", "undo", "deployment/web")
    trial.expect_end(space.answers)


def _route(space: Namespace, backend: str = "web", **spec: Any) -> None:
    """An Ingress whose controller is not knarr's, and has given it an address."""
    route = ingress(backend)
    route["spec"] |= {"ingressClassName": space.name, **spec}
    space.apply(item("networking.k8s.io/v1", "IngressClass", space.name, {"controller": "example.com/own"}), route)
    status = f'{{"status": {{"loadBalancer": {{"ingress": [{{"ip": "{space.master.address}"}}]}}}}}}'
    space.ok("patch", "ingress/web", "--subresource=status", "--type=merge", "-p", status)


def _tls_secret(days_left: int) -> Object:
    name = x509.SubjectAlternativeName([x509.DNSName("shop.test")])
    start = datetime.now(UTC) + timedelta(days=days_left - 90)
    key = x509_samples.KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    data = {"tls.crt": x509_samples.certificate(name, start=start, hours=90 * 24), "tls.key": key.decode()}
    return item("v1", "Secret", "shop", type="kubernetes.io/tls", stringData=data)


def certificate_has_expired(trial: Trial) -> None:
    space = Namespace(trial)
    space.start_web()
    space.apply(_tls_secret(days_left=80))
    _route(space, tls=[{"hosts": ["shop.test"], "secretName": "shop"}])
    trial.begin()
    space.apply(_tls_secret(days_left=-1))
    trial.expect_fault("CertificateExpired", "Secret", "shop")
    space.apply(_tls_secret(days_left=89))
    trial.expect_end()


def rollout_is_stuck_beside_old_pods(trial: Trial) -> None:
    space = _begin_with_web(trial)
    space.ok("set", "image", "deployment/web", "app=127.0.0.1:1/web:2")
    trial.expect_fault("ImagePull", "Deployment", "web")
    assert space.answers()
    space.ok("rollout", "undo", "deployment/web")
    trial.expect_end(space.answers)


def claim_is_pending(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    space.apply(claim(space.name), deployment(**mounting({"persistentVolumeClaim": {"claimName": "data"}})))
    trial.expect_fault("MissingStorageClass", "StorageClass", space.name)
    [default] = space.master.json("get", "storageclasses")["items"]
    like_default = {key: default[key] for key in ("provisioner", "volumeBindingMode")}
    space.apply(item("storage.k8s.io/v1", "StorageClass", space.name, **like_default))
    space.await_rollout()
    trial.expect_end()


def webhook_is_down(trial: Trial) -> None:
    space = Namespace(trial)
    space.apply(deployment(web(), name="hook", replicas=0), service("hook", name="hook", port=443))
    trial.begin()
    space.apply(webhook(space.name))

    def admits_pods() -> bool:
        return space.master.http("POST", f"/api/v1/namespaces/{space.name}/pods?dryRun=All", pod())[0] == 201

    trial.expect_fault("WebhookDown", "ValidatingWebhookConfiguration", space.name, harm=lambda: not admits_pods())
    space.ok("delete", "validatingwebhookconfiguration", space.name)
    trial.expect_end(admits_pods)


def deletion_of_a_namespace_hangs(trial: Trial) -> None:
    space = Namespace(trial)
    space.apply(item("v1", "Secret", "db", metadata={"finalizers": ["example.com/backup"]}))
    trial.begin()
    space.ok("delete", "namespace", space.name, "--wait=false")
    trial.expect_fault("Finalizer", "Secret", "db")
    space.ok("patch", "secret/db", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
    trial.expect_end(lambda: space.master.http("GET", f"/api/v1/namespaces/{space.name}")[0] == 404)


def target_port_is_wrong(trial: Trial) -> None:
    space = _begin_with_web(trial)
    space.apply(service(target=80))
    trial.expect_fault("NotListening", "Service", "web", harm=lambda: not space.answers())
    space.apply(service())
    trial.expect_end(space.answers)


def ingress_leads_to_no_service(trial: Trial) -> None:
    space = Namespace(trial)
    space.start_web()
    _route(space)
    trial.begin()
    _route(space, "shop")
    trial.expect_fault("MissingService", "Service", "shop")
    _route(space)
    trial.expect_end()


def secret_of_a_running_pod_is_deleted(trial: Trial) -> None:
    space = Namespace(trial)
    secret = item("v1", "Secret", "db", stringData={"PASSWORD": "example"})
    space.apply(secret, workload("StatefulSet", container(envFrom=[{"secretRef": {"name": "db"}}])))
    space.await_rollout("statefulset/web")
    trial.begin()
    space.ok("delete", "secret/db")
    trial.expect_fault("MissingSecret", "Secret", "db")
    space.apply(secret)
    trial.expect_end()


def _begin_with_worker(trial: Trial, script: str) -> Namespace:
    """With cgroup v2, a kill ends the whole container, so these scenarios need v1."""
    assert not Cgroups.detect().unified, "this scenario needs cgroup v1"
    space = Namespace(trial)
    space.apply(deployment(container(f"mkfifo /tmp/work; {script}", resources=SMALL_MEMORY)))
    space.await_rollout()
    trial.begin()
    assert space.runs("deployment/web", "echo grow >/tmp/work")
    return space


def _expect_warning(trial: Trial, space: Namespace, reason: str) -> None:
    """The verdict passes and no message is sent, but the state is shown."""
    trial.expect_silence()
    faults = json.loads(space.master.succeeds("status", "--all", "-o", "json"))["faults"]
    own = [(each["severity"], each["reason"]) for each in faults if each["object"].get("namespace") == space.name]
    assert ("warning", reason) in own


def child_process_is_killed_for_memory(trial: Trial) -> None:
    space = _begin_with_worker(trial, f"{WORKER} & while true; do sleep 5; done")
    eventually(lambda: not space.runs("deployment/web", "pidof awk"), step=3)
    _expect_warning(trial, space, "ProcessOutOfMemory")


def killed_worker_is_replaced(trial: Trial) -> None:
    space = _begin_with_worker(trial, f"while true; do {WORKER}; done")
    _expect_warning(trial, space, "ProcessOutOfMemory")


def _writer(directory: str, mount_path: str) -> Object:
    write = f"date >>{directory}/shop.sqlite; date >>{mount_path}/app.log"
    script = f"mkdir -p {directory}; while true; do {write}; sleep 2; done"
    parts = mounting({"persistentVolumeClaim": {"claimName": "data"}}, script=script)
    parts["app"]["volumeMounts"][0]["mountPath"] = mount_path
    return deployment(**parts)


def claim_is_mounted_beside_the_data(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    space.apply(claim(None), _writer("/opt/shop/data", "/var/lib/shop"))
    space.await_rollout()
    trial.expect_fault("DataBesideClaim", "Deployment", "web")
    space.apply(_writer("/opt/shop/data", "/opt/shop/data"))
    trial.expect_end()


def empty_claim_waits_beside_a_cache(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    space.apply(claim(None), _writer("/var/lib/shop/cache", "/uploads"))
    space.await_rollout()
    trial.expect_silence()


def _recreate_service(trial: Trial, host: str) -> Namespace:
    """A client asks `host` again and again, while the Service gets another address."""
    space = Namespace(trial)
    space.start_web()
    script = f"while true; do timeout 3 nc {host} 80 </dev/null; sleep 2; done"
    space.apply(deployment(container(script), name="client"))
    space.await_rollout("deployment/client")
    trial.begin()
    space.ok("delete", "service/web")
    space.apply(service())
    return space


def client_keeps_an_old_cluster_ip(trial: Trial) -> None:
    space = _recreate_service(trial, "$WEB_SERVICE_HOST")
    trial.expect_fault("StaleServiceAddress", "Deployment", "client")
    space.ok("rollout", "restart", "deployment/client")
    trial.expect_end()


def client_follows_a_new_cluster_ip(trial: Trial) -> None:
    _recreate_service(trial, "web")
    trial.expect_silence()


def host_network_pod_names_a_service(trial: Trial) -> None:
    space = _begin_with_web(trial)
    client = container(env=[{"name": "SHOP_URL", "value": "http://web/small"}])
    space.apply(deployment(client, name="client", hostNetwork=True))
    space.await_rollout("deployment/client")
    assert not space.runs("deployment/client", "timeout 10 wget -qO- $SHOP_URL")
    _expect_warning(trial, space, "NoClusterDns")


def policy_keeps_a_pod_from_the_api(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    closed = item("networking.k8s.io/v1", "NetworkPolicy", "closed", {"podSelector": {}, "policyTypes": ["Egress"]})
    space.apply(closed, item("v1", "ServiceAccount", "shop"), deployment(serviceAccountName="shop"))
    space.await_rollout()
    trial.expect_silence()


def deployment_is_parked(trial: Trial) -> None:
    space = _begin_with_web(trial)
    space.ok("scale", "deployment/web", "--replicas=0")
    trial.expect_silence()


def rollout_is_in_progress(trial: Trial) -> None:
    """The three pods are replaced one by one, which takes longer than two checks."""
    space = _begin_with_web(trial, replicas=3)
    space.apply(deployment(web(f"sleep 45; {SERVE}"), replicas=3))
    space.await_rollout()
    trial.expect_silence()


def container_starts_slowly(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    patient = probe("test -e /www/large") | {"periodSeconds": 10, "failureThreshold": 30}
    space.apply(deployment(web(f"sleep {SLOW_START_SECONDS}; {SERVE}", startupProbe=patient)), service())
    space.await_rollout()
    trial.expect_silence()


def _await_completion(space: Namespace, name: str = "work") -> None:
    space.ok("wait", "--for=condition=Complete", f"job/{name}", "--timeout=120s")


def job_has_finished(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    space.apply(job("true"))
    _await_completion(space)
    trial.expect_silence()


def job_passes_on_retry(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    work = job("true", backoffLimit=3)
    fails_once = "test -e /files/tried || { touch /files/tried; exit 1; }"
    parts = mounting({"persistentVolumeClaim": {"claimName": "data"}}, script=fails_once)
    work["spec"]["template"]["spec"] |= {"containers": [parts["app"]], "volumes": parts["volumes"]}
    space.apply(claim(None), work)
    _await_completion(space)
    assert space.list("jobs", "apis/batch/v1")[0]["status"]["failed"] == 1
    trial.expect_silence()


def good_run_follows_a_failed_one(trial: Trial) -> None:
    """The failed run is a fault for a few seconds, so the healthy state begins after the good one."""
    space = Namespace(trial)
    space.apply(_dump(FAIL, "@yearly"))
    space.ok("create", "job", "first", "--from=cronjob/work")
    space.await_event("BackoffLimitExceeded")
    space.apply(_dump("true", "@yearly"))
    space.ok("create", "job", "second", "--from=cronjob/work")
    _await_completion(space, "second")
    trial.begin()
    trial.expect_silence()


def cron_job_is_suspended(trial: Trial) -> None:
    space = _begin_with_dump(trial)
    space.ok("patch", "cronjob/work", "-p", '{"spec": {"suspend": true}}')
    trial.pause(120)  # Two runs would have been due before the silence begins.
    trial.expect_silence()


def claim_is_unused(trial: Trial) -> None:
    space = Namespace(trial)
    trial.begin()
    space.apply(claim(None))
    trial.expect_silence()
