"""Writes a version of the application as Compose files or as manifests, and gives the command that releases it."""

from collections.abc import Iterator
from pathlib import Path

import yaml

from tests.chaos.accidents.api import Object
from tests.chaos.releases.application import COMPOSE, FIRST, PART_LABEL, Service, Shop, Version

CHECK_SECONDS = 3
CHECK_TIMEOUT_SECONDS = 20  # A busy host must not fail it.


def release_command(shop: Shop, version: Version, folder: Path) -> list[str]:
    """The database has a file of its own, as if only production had it."""
    others = {name: each for name, each in version.services.items() if name != "db"}
    parts = {"app.yaml": others} | ({} if version.forgets_file else {"production.yaml": {"db": version.db}})
    flags = []
    folder.mkdir(exist_ok=True)
    for file, services in parts.items():
        documents = [_compose_file(services)] if shop.way == COMPOSE else _manifests(shop, services)
        (folder / file).write_text(yaml.safe_dump_all(documents))
        flags += ["-f", str(folder / file)]
    if shop.way == COMPOSE:
        return ["compose", *flags, "-p", shop.name, "up"]
    return ["apply", "--atomic", f"-n{shop.name}", *flags, "--prune", f"-l{PART_LABEL}={shop.name}"]


def _compose_file(services: dict[str, Service]) -> Object:
    keys = {name: _compose_service(each) for name, each in services.items()}
    if "migrate" in keys:
        keys["migrate"] |= {"restart": "no", "depends_on": {"db": {"condition": "service_healthy"}}}
        keys["web"]["depends_on"] = {"migrate": {"condition": "service_completed_successfully"}}
    return {"services": keys, "volumes": {each.volume: {} for each in services.values() if each.volume}}


def _compose_service(service: Service) -> Object:
    check = {
        "test": f"PORT={service.check} /app check",
        "interval": f"{CHECK_SECONDS}s",
        "timeout": f"{CHECK_TIMEOUT_SECONDS}s",
        "start_period": "30s",
    }
    keys = {
        "image": service.image,
        "entrypoint": service.program and [service.program],
        "command": [service.role],
        "environment": dict(service.env),
        "restart": "always",
        "ports": [f"{each}:{service.port}" for each in service.published],
        "x-knarr": service.host and {"host": service.host, "port": service.port},
        "healthcheck": service.check and check,
        "scale": service.replicas,
        "mem_limit": service.memory_limit_mib << 20,
        "mem_reservation": service.memory_request_mib << 20,
        "user": service.user and str(service.user),
        "volumes": service.volume and [f"{service.volume}:{service.mount_path}{':ro' * service.is_read_only}"],
    }
    return _given(keys)


def _manifests(shop: Shop, services: dict[str, Service]) -> list[Object]:
    objects = [each for name, service in services.items() for each in _objects_of(name, service)]
    for each in objects:
        each["metadata"]["labels"] = {PART_LABEL: shop.name}
    return objects


def _objects_of(name: str, service: Service) -> Iterator[Object]:
    template = _template(name, service)
    if service.role == "migrate":
        template["spec"]["restartPolicy"] = "Never"
        retry_count = 6 if service.tag == FIRST else 1  # The first one starts together with its database.
        yield _object("batch/v1", "Job", f"{name}-{service.tag}", template=template, backoffLimit=retry_count)
        return
    workload = {"replicas": service.replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    if service.volume:
        room = {"requests": {"storage": "1Gi"}}
        yield _object("v1", "PersistentVolumeClaim", service.volume, accessModes=["ReadWriteOnce"], resources=room)
        yield _object("apps/v1", "StatefulSet", name, serviceName=name, **workload)
    else:
        yield _object("apps/v1", "Deployment", name, **workload)
    inner_port = 8000 if name == "web" else service.port
    yield _object("v1", "Service", name, selector={"app": name}, ports=[_port(inner_port, service)])
    if service.published:
        ports = [_port(each, service) for each in service.published]
        yield _object("v1", "Service", f"{name}-public", type="LoadBalancer", selector={"app": name}, ports=ports)
    if service.host:
        backend = {"service": {"name": name, "port": {"number": inner_port}}}
        rule = {"host": service.host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
        yield _object("networking.k8s.io/v1", "Ingress", name, ingressClassName="traefik", rules=[rule])


def _template(name: str, service: Service) -> Object:
    probe = {
        "httpGet": {"path": "/healthz", "port": service.check},
        "periodSeconds": CHECK_SECONDS,
        "timeoutSeconds": CHECK_TIMEOUT_SECONDS,
    }
    memory = {"limits": service.memory_limit_mib, "requests": service.memory_request_mib}
    mount = _given({"name": "data", "mountPath": service.mount_path, "readOnly": service.is_read_only})
    container = {
        "name": "main",
        "image": service.image,
        "command": service.program and [service.program],
        "args": [service.role],
        "env": [{"name": key, "value": value} for key, value in service.env.items()],
        "ports": service.port and [{"containerPort": service.port}],
        "readinessProbe": service.check and probe,
        "resources": {kind: {"memory": f"{mib}Mi"} for kind, mib in memory.items() if mib},
        "securityContext": service.user and {"runAsUser": service.user},
        "volumeMounts": service.volume and [mount],
    }
    volumes = service.volume and [{"name": "data", "persistentVolumeClaim": {"claimName": service.volume}}]
    return {
        "metadata": {"labels": {"app": name}},
        "spec": _given({"containers": [_given(container)], "volumes": volumes}),
    }


def _port(number: int, service: Service) -> Object:
    return {"name": f"tcp-{number}", "port": number, "targetPort": service.port}


def _object(api_version: str, kind: str, name: str, **spec: object) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def _given(fields: Object) -> Object:
    return {key: value for key, value in fields.items() if value}
