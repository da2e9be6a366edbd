"""Prepares a service for `compose run`: applies the flags, gets the image, and creates the volumes. Starts nothing."""

import copy
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from typing import Any, Final

from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.compose import checks, deleted_volumes, docker_volumes, images
from knarr.compose.component import Component
from knarr.compose.convert import convert
from knarr.compose.image_versions import Images
from knarr.compose.placement.decision import place
from knarr.compose.reader import Project
from knarr.compose.stored import Stored
from knarr.compose.target import examine
from knarr.compose.waiting import Show
from knarr.conventions.image_reports import ImageConfig
from knarr.kits.objects import name_of

_START_EMPTY: Final = "to start without that data, run `knarr compose up --accept data-hidden` first"


@dataclass(frozen=True, slots=True)
class Request:
    data_dir: str | None
    must_build: bool
    pull: str | None  # replaces `pull_policy`
    seconds: float
    show: Show
    say: Say
    warn: Say


@dataclass(frozen=True, slots=True)
class Overrides:
    """What the flags of `compose run` change. None keeps the service's value."""

    command: Sequence[str] | None = None
    entrypoint: Sequence[str] | None = None
    user: str | None = None
    working_dir: str | None = None
    variables: Mapping[str, str] = field(default_factory=dict)
    volumes: Sequence[str] = ()  # each as SOURCE:TARGET[:ro]


def with_overrides(project: Project, title: str, overrides: Overrides) -> Project:
    """A copy of the project in which the flags of `compose run` are applied to one service. Raises Refusal."""
    config = copy.deepcopy(dict(project.config))
    keys = config["services"][title]
    if overrides.entrypoint is not None:  # The service's command was meant for its own entry point.
        keys.pop("command", None)
    for key in ("command", "entrypoint", "user", "working_dir"):
        if (value := getattr(overrides, key)) is not None:
            keys[key] = value if isinstance(value, str) else list(value)
    keys["environment"] = (keys.get("environment") or {}) | dict(overrides.variables)
    added = [_parse_volume(each, config) for each in overrides.volumes]
    targets = {each["target"] for each in added}
    keys["volumes"] = [*(each for each in keys.get("volumes") or () if each["target"] not in targets), *added]
    written = copy.deepcopy(dict(project.written))
    # Remove overridden keys from `written`. The new arguments then count as values from outside the Compose file, so
    # they go into a Secret.
    for key in ("command", "entrypoint"):
        if getattr(overrides, key) is not None:
            ((written.get("services") or {}).get(title) or {}).pop(key, None)
    return replace(project, config=config, written=written)


def _parse_volume(text: str, config: dict[str, Any]) -> dict[str, Any]:
    parts = re.fullmatch(r"([^:]+):(/[^:]*)(?::(ro|rw))?", text)
    if parts is None:
        raise Refusal(f"cannot mount {text}", "write SOURCE:/TARGET, with :ro if you like")
    source = parts[1]
    mount = {"target": parts[2], "read_only": parts[3] == "ro"}
    if source.startswith((".", "/", "~")):
        return mount | {"type": "bind", "source": os.path.abspath(os.path.expanduser(source)), "bind": {}}
    declared = config.setdefault("volumes", {})
    key = next((key for key, each in declared.items() if source in (key, each.get("name"))), source)
    # Treat an undeclared volume as external, so that a mistyped name does not create an empty volume.
    declared.setdefault(key, {"name": source, "external": True})
    return mount | {"type": "volume", "source": key}


def _detach_anonymous_volumes(component: Component, project: Project) -> None:
    """Give the container new anonymous volumes, as Docker Compose does. They are deleted with it."""
    volumes = project.config["services"][component.title].get("volumes") or ()
    anonymous = (each for each in volumes if each["type"] == "volume" and not each.get("source"))
    paths = {str(PurePosixPath("/", each["target"])) for each in anonymous}
    names = {each["name"] for each in component.container.get("volumeMounts", ()) if each["mountPath"] in paths}
    for volume in component.template["spec"].get("volumes", ()):
        if volume["name"] in names and "persistentVolumeClaim" in volume:
            component.claims.remove(volume.pop("persistentVolumeClaim")["claimName"])
            volume["emptyDir"] = {}


def prepare(stored: Stored, project: Project, title: str, request: Request) -> tuple[Component, ImageConfig | None]:
    """Get a service's image onto a node, and create its claims. Returns the service and the image's configuration.

    Raises Refusal, ApiError.
    """
    application = convert(project, examine(stored.client, project, request.data_dir))
    component = next(each for each in application.components if each.title == title)
    for text in application.warnings:
        if text.startswith(f"services.{title}."):
            request.warn(text)
    _detach_anonymous_volumes(component, project)
    _set_built_image(stored, application.components, component, request)
    used = {name for each in (*application.components, *application.inactive) for name in each.claims}
    if not checks.has_namespace(stored):
        claims = list(map(name_of, application.claims))
        deleted = deleted_volumes.find(stored.client, stored.namespace, claims)
        objections = deleted_volumes.objections(deleted, stored.namespace, claims, used, has_namespace=False)
        _refuse_empty_volumes(objections, deleted.unread if component.claims else ())
        checks.create_namespace(stored)
    placements = place(stored, application)
    if obstacle := placements.of[title].obstacle:
        raise Refusal(obstacle, "see `knarr get nodes`")
    versions = Images(stored, application.components, request.show, request.warn)
    known = versions.prepare(request.pull, request.seconds, [title])[title]
    component.container["image"] = known.reference
    own = replace(
        application,
        claims=[each for each in application.claims if name_of(each) in component.claims],
        external_claims=[each for each in application.external_claims if each in component.claims],
    )
    new_claims = checks.missing_claims(stored, own)
    names = list(map(name_of, new_claims))
    deleted = deleted_volumes.find(stored.client, stored.namespace, names)
    in_docker = docker_volumes.find(project, set(names) - deleted.in_bin)
    objections = deleted_volumes.objections(deleted, stored.namespace, names, used, has_namespace=True)
    _refuse_empty_volumes(objections | in_docker.filled, [*deleted.unread, *in_docker.unread])
    for text in deleted_volumes.warnings(deleted, stored.namespace, names):
        request.warn(text)
    placements.record(stored)
    for claim in new_claims:
        stored.create(claim)
    return component, known.config


def _refuse_empty_volumes(objections: dict[str, str], unread: Sequence[str]) -> None:
    """unread: a clause about each check that could not be made."""
    if objections:
        name = min(objections)
        raise Refusal(f"the volume {name}: {objections[name]}", _START_EMPTY)
    if unread:
        hint = "remove the cause, or take the risk by running `knarr compose up --accept not-read` first"
        raise Refusal(f"cannot check {unread[0]}", hint)


def _set_built_image(stored: Stored, components: list[Component], wanted: Component, request: Request) -> None:
    """Set the image of a service that is built.

    As with Docker Compose, the image is built only if it does not exist yet, or if the user asks for that.
    """
    same = (each for each in (wanted, *components) if each.container["image"] == wanted.container["image"])
    builder = next((each for each in same if each.build), None)
    if builder is None:
        return
    involved = [wanted] if builder is wanted else [builder, wanted]
    siblings = [each for each in components if each.build == builder.build]
    running = (stored.find(each.workload["kind"], each.name) for each in (*involved, *siblings))
    if not request.must_build and (present := next(filter(None, running), None)):
        for each in involved:
            each.container["image"] = present["spec"]["template"]["spec"]["containers"][0]["image"]
            each.container["imagePullPolicy"] = "IfNotPresent"
    elif host := images.building_host(involved, stored.client.connection, request.data_dir):
        images.build_images(host, involved, request.show, request.say)
