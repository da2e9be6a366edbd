"""Projects in the canonical form that `docker compose config` prints, without running that program."""

import copy

from knarr.compose.convert import convert
from knarr.compose.reader import Project
from knarr.compose.service import IngressClass, Target

ON_A_NODE = Target(is_known=True, node="node-0", ingress=IngressClass("traefik", is_built_in=True))


def project(services, written=None, inactive=(), variables=None, files=(), **sections):
    """written: the services as the file has them, if variables have changed them."""
    defaults = {"image": "web:1", "restart": "always", "networks": {"default": None}}
    services = {name: defaults | copy.deepcopy(keys) for name, keys in services.items()}
    named = {
        each.get("source") for keys in services.values() for each in keys.get("volumes", ()) if each["type"] == "volume"
    }
    volumes = {name: {"name": f"shop_{name}"} for name in named if name}
    config = {"name": "shop", "services": services, "volumes": volumes, "networks": {"default": {}}} | sections
    return Project(config, config | {"services": written or services}, frozenset(inactive), variables, files=files)


def application(services, target=ON_A_NODE, **rest):
    return convert(project(services, **rest), target)


def component(keys, **rest):
    (only,) = application({"web": keys}, **rest).components
    return only


def volume(source, target="/data", **rest):
    return {"type": "volume", "source": source, "target": target, **rest}


def bind(source, target="/data", **rest):
    return {"type": "bind", "source": str(source), "target": target, "bind": {}, **rest}


def port(target, published=None, **rest):
    return {"mode": "ingress", "protocol": "tcp", "target": target, "published": published, **rest}


def after(condition="service_started", *names, **rest):
    return {"depends_on": {name: {"condition": condition, "required": True, **rest} for name in names}}
