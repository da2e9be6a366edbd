"""Everyday work: the workloads that stay for many rounds, and what each round does beside them."""

import tarfile
from pathlib import Path
from typing import Any

from knarr.kits.oci import Archive, add_file

from deploy.images.build import BUSYBOX, busybox_files, find_busybox
from tests.manual.soak.site import Object, Site, Task, path_of

PORT = 8080
NUMBERS_COUNT = 200_000  # 1.3 MB
SERVE = f"hostname >/www/index.html; httpd -p {PORT} -h /www"
# 40 kB a second: a blocked pipe is full in two seconds, and the log is rotated every four minutes.
PRINT = 'while :; do echo "$((line += 1)) $PADDING"; [ $((line % 100)) != 0 ] || sleep 0.5; done'
PROBE_TIMES = {"periodSeconds": 5, "timeoutSeconds": 60, "failureThreshold": 10}
HTTP_PROBE = {"httpGet": {"port": PORT}} | PROBE_TIMES
BUILD_BYTES = 2 << 20
HOST_PORTS = range(20_000, 30_000)


def pod_spec(script: str, volumes: list[Object] | None = None, restart: str = "Always", **fields: Any) -> Object:
    """fields: those of the container."""
    container = {"name": "main", "image": BUSYBOX, "command": ["sh", "-c", f"trap exit TERM; {script}"]} | fields
    return {"containers": [container], "volumes": volumes, "restartPolicy": restart, "terminationGracePeriodSeconds": 5}


def server_spec(volumes: list[Object] | None = None, **fields: Any) -> Object:
    return pod_spec(f"{SERVE}; sleep 999999 & wait", volumes, readinessProbe=HTTP_PROBE, **fields)


def job_spec() -> Object:
    return {"template": {"spec": pod_spec("date", restart="Never")}}


def create_service(site: Site, namespace: str, app: str) -> str:
    return site.create(path_of(namespace, "services"), app, spec={"selector": {"app": app}, "ports": [{"port": PORT}]})


def container_status(site: Site, pod: str) -> Object:
    statuses = site.get(pod)["status"].get("containerStatuses")
    assert statuses, "it has no status"
    return statuses[0]


def await_container(site: Site, pod: str, text: str) -> None:
    """Wait until the status of a pod's container has this text."""

    def has_text() -> bool:
        status = container_status(site, pod)
        assert text in str(status), status["state"]
        return True

    site.wait(f"{text} in {pod}", has_text)


def await_page(site: Site, service: str, text: str) -> None:
    site.wait(f"a response of {service}", lambda: text in site.get(f"{service}:{PORT}/proxy/"))


def start_residents(site: Site, home: str) -> None:
    """The printer, to which all clients connect, a Deployment, a CronJob and a crash loop."""
    site.create_namespace(home)
    printer = pod_spec(
        f"seq {NUMBERS_COUNT} >/www/numbers; {SERVE}; {PRINT}",
        env=[{"name": "PADDING", "value": "x" * 200}],
        readinessProbe=HTTP_PROBE,
        livenessProbe={"exec": {"command": ["true"]}} | PROBE_TIMES,
    )
    site.create(path_of(home, "pods"), "printer", spec=printer | {"nodeName": site.hosts[-1].node})
    site.create(path_of(home, "pods"), "crasher", spec=pod_spec("sleep 5; exit 1"))
    labels = {"app": "shop"}
    template = {"metadata": {"labels": labels}, "spec": server_spec()}
    shop = {"selector": {"matchLabels": labels}, "template": template, "revisionHistoryLimit": 1}
    site.create(path_of(home, "deployments", "apps"), "shop", spec=shop | {"replicas": len(site.hosts)})
    report = {"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": job_spec()}}
    site.create(path_of(home, "cronjobs", "batch"), "report", spec=report)
    await_page(site, create_service(site, home, "printer"), "printer")


def free_space(site: Site) -> None:
    """Delete what knarr keeps on purpose: the last builds, and the data of deleted volumes."""
    site.knarr("image", "prune")
    site.wait("the deletion of all volumes", lambda: not site.get("/api/v1/persistentvolumes")["items"])
    site.knarr("volume", "purge", "--all", "--yes")


def write_build(task: Task, image: str, path: Path) -> None:
    def add_application(tar: tarfile.TarFile) -> None:
        add_file(tar, "application", task.random.randbytes(BUILD_BYTES))

    archive = Archive()
    base = archive.layer(busybox_files(Path(find_busybox() or "busybox")))
    archive.image(image, [base, archive.layer(add_application)])
    archive.write(path)


def roll_out_a_build(task: Task) -> None:
    site = task.site
    image = f"soak.test/shop:{task.name}"
    archive = site.scratch / f"{task.name}.tar"
    write_build(task, image, archive)
    site.knarr("image", "load", archive)
    archive.unlink()
    shop = path_of(task.home, "deployments/shop", "apps")
    template = {"spec": {"containers": [{"name": "main", "image": image}]}}
    changed = site.request("PATCH", shop, {"spec": {"template": template}})

    def is_rolled_out() -> bool:
        status = site.get(shop)["status"]
        counts = {status.get(name) for name in ("replicas", "updatedReplicas", "availableReplicas")}
        assert status.get("observedGeneration") == changed["metadata"]["generation"], status
        assert counts == {changed["spec"]["replicas"]}, status
        return True

    site.wait(f"the rollout of {image}", is_rolled_out)
    site.knarr("image", "prune")


def serve_a_tenant(task: Task) -> None:
    """A pod with a claim, a subPath, a Secret and a hostPort, behind a Service and a NetworkPolicy."""
    site, namespace, name = task.site, task.namespace, task.name
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    site.create(path_of(namespace, "persistentvolumeclaims"), name, spec=claim)
    site.create(path_of(namespace, "secrets"), name, stringData={"password": name})
    policy = {"podSelector": {"matchLabels": {"app": name}}, "ingress": [{"ports": [{"port": PORT}]}]}
    site.create(path_of(namespace, "networkpolicies", "networking.k8s.io"), name, spec=policy)
    volumes = [
        {"name": "data", "persistentVolumeClaim": {"claimName": name}},
        {"name": "secret", "secret": {"secretName": name}},
    ]
    mounts = [{"name": "data", "mountPath": "/www", "subPath": name}, {"name": "secret", "mountPath": "/secret"}]
    ports = [{"containerPort": PORT, "hostPort": task.random.choice(HOST_PORTS)}]
    site.create(path_of(namespace, "pods"), name, spec=server_spec(volumes, volumeMounts=mounts, ports=ports))
    await_page(site, create_service(site, namespace, name), name)


def run_a_job(task: Task) -> None:
    job = task.site.create(path_of(task.namespace, "jobs", "batch"), task.name, spec=job_spec())
    task.site.wait(f"the end of {job}", lambda: task.site.get(job)["status"].get("succeeded"))


def mistype_a_command(task: Task) -> None:
    pod = task.site.create(path_of(task.namespace, "pods"), task.name, spec=pod_spec("", command=[task.name]))
    await_container(task.site, pod, "executable file not found")


def fail_a_pull(task: Task) -> None:
    image = f"127.0.0.1:1/{task.name}:1"  # Nothing listens there in the node's network namespace.
    pod = task.site.create(path_of(task.namespace, "pods"), task.name, spec=pod_spec("", image=image))
    await_container(task.site, pod, "connection refused")


def try_a_custom_kind(task: Task) -> None:
    site = task.site
    group = f"{task.name}.soak.test"
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"size": {"type": "integer"}}}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = site.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", f"things.{group}", spec=spec)
    things = path_of(task.namespace, "things", group)
    site.wait(f"the kind of {group}", lambda: site.get(things))
    site.create(things, task.name, apiVersion=f"{group}/v1", kind="Thing", size=1)
    site.request("DELETE", definition)
    site.wait(f"the deletion of {definition}", lambda: site.is_gone(definition))


CHORES = (roll_out_a_build, serve_a_tenant, run_a_job, mistype_a_command, fail_a_pull, try_a_custom_kind)
