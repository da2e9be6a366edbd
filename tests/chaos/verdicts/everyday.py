"""Harmless changes that people make every day. Each is made for real, which shows whether it is harmless."""

from collections.abc import Callable
from random import Random

from tests.chaos.accidents.api import Object
from tests.chaos.verdicts.applications import BLOG, NEXT_IMAGE, NOTES, SHOP, Copy
from tests.chaos.verdicts.changes import Change, edit_of

Edits = dict[str, Callable[[], object]]


def everyday_change(random: Random, copy: Copy) -> Change:
    documents = copy.documents()
    edits = {SHOP: _shop_edits, NOTES: _notes_edits, BLOG: _blog_edits}[copy.application](random, copy, documents)
    edits["no change"] = lambda: None
    description = random.choice(list(edits))
    edits[description]()
    return edit_of(copy, description, documents)


def _find(documents: list[Object], kind: str, name: str) -> Object:
    return next(each for each in documents if (each["kind"], each["metadata"]["name"]) == (kind, name))


def _common_edits(documents: list[Object], name: str) -> Edits:
    """Those that replace no pod of the Deployment `name`."""
    deployment, service = _find(documents, "Deployment", name), _find(documents, "Service", name)
    port = {"name": "extra", "port": 81, "targetPort": service["spec"]["ports"][0]["targetPort"]}
    second = service | {"metadata": {"name": "second"}, "spec": {"selector": {"app": name}, "ports": [port]}}
    flags = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "flags"}, "data": {"beta": "on"}}
    return {
        "a label on every object": lambda: [each["metadata"]["labels"].update(team="web") for each in documents],
        f"an annotation on {name}": lambda: deployment["metadata"].update(annotations={"example.com/owner": "ann"}),
        f"a new Service for {name}": lambda: documents.append(second),
        "a new ConfigMap": lambda: documents.append(flags),
        "a new key in a ConfigMap": lambda: _find(documents, "ConfigMap", "settings")["data"].update(COLOR="blue"),
    }


def _notes_edits(random: Random, copy: Copy, documents: list[Object]) -> Edits:
    ports = _find(documents, "Service", "notes")["spec"]["ports"]
    port = {"name": "other", "port": copy.port + 1, "targetPort": 3000}
    return _common_edits(documents, "notes") | {"a second published port": lambda: ports.append(port)}


def _shop_edits(random: Random, copy: Copy, documents: list[Object]) -> Edits:
    name = random.choice(["site", "api"])
    spec = _find(documents, "Deployment", name)["spec"]
    pod, container = spec["template"]["metadata"], spec["template"]["spec"]["containers"][0]
    rules = _find(documents, "Ingress", "public")["spec"]["rules"]
    paths = rules[0]["http"]["paths"]
    path = rules[1]["http"]["paths"][0] | {"path": "/v2"}
    sources = _find(documents, "NetworkPolicy", "allow-db")["spec"]["ingress"][0]["from"]
    resources = {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "128Mi"}}
    restart = {"kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z"}
    containers = [
        each["spec"]["template"]["spec"]["containers"][0] for each in documents if each["kind"] == "Deployment"
    ]
    return _common_edits(documents, name) | {
        f"a new image for {name}": lambda: container.update(image=NEXT_IMAGE),
        "a new image for site and api": lambda: [each.update(image=NEXT_IMAGE) for each in containers],
        f"scale {name} up": lambda: spec.update(replicas=3),
        f"scale {name} down": lambda: spec.update(replicas=1),
        f"a new variable for {name}": lambda: container["env"].append({"name": "COLOR", "value": "blue"}),
        f"a label on the pods of {name}": lambda: pod["labels"].update(version="v2"),
        f"restart {name}": lambda: pod.update(annotations=restart),
        f"more resources for {name}": lambda: container.update(resources=resources),
        f"a more patient probe for {name}": lambda: container["readinessProbe"].update(failureThreshold=5),
        "a new host name": lambda: rules.append(rules[0] | {"host": f"new.{copy.name}.test"}),
        "a new path": lambda: paths.append(path),
        "a new page": lambda: _find(documents, "ConfigMap", "pages")["data"].update({"index.html": "sale"}),
        "a new key in a Secret": lambda: _find(documents, "Secret", "login")["stringData"].update(token="abc"),
        "a policy admits more": lambda: sources.append({"podSelector": {"matchLabels": {"app": "backup"}}}),
    }


def _blog_edits(random: Random, copy: Copy, documents: list[Object]) -> Edits:
    (project,) = documents
    services = project["services"]
    web, worker = services["web"], services["worker"]
    return {
        "a new image for web": lambda: web.update(image=NEXT_IMAGE),
        "a new image for web and worker": lambda: [each.update(image=NEXT_IMAGE) for each in (web, worker)],
        "a new variable for web": lambda: web["environment"].update(COLOR="blue"),
        "a label on web": lambda: web.update(labels={"team": "web"}),
        "a memory limit for web": lambda: web.update(mem_limit="128m"),
        "a new page": lambda: project["configs"]["page"].update(content="sale"),
        "scale web up": lambda: web["deploy"].update(replicas=2),
        "scale worker up": lambda: worker.update(scale=2),
        "a new service": lambda: services.update(mailer=dict(worker)),
        "a second published port": lambda: web["ports"].append(f"{copy.port + 1}:8000"),
    }
