"""An operator for kopf. It creates its webhooks itself, with the self-signed certificate that kopf generates."""

import os

import kopf
import kr8s.objects


@kopf.on.startup()
def configure(settings, **_):
    settings.admission.server = kopf.WebhookServer(addr=os.environ["ADDRESS"])
    settings.admission.managed = "widgets.example.com"


@kopf.on.validate("example.com", "widgets")
def validate(spec, **_):
    if spec.get("size", 0) < 0:
        raise kopf.AdmissionError("the size is negative")


@kopf.on.mutate("example.com", "widgets")
def mutate(spec, patch, **_):
    if "color" not in spec:
        patch.spec["color"] = "blue"


@kopf.on.create("example.com", "widgets")
def created(name, **_):
    child = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}
    kopf.adopt(child)
    kr8s.objects.ConfigMap(child).create()
    return "done"


@kopf.on.update("example.com", "widgets")
def updated(spec, **_):
    return spec["size"]


@kopf.on.delete("example.com", "widgets")
def deleted(name, logger, **_):
    logger.info(f"{name} is cleaned up")
