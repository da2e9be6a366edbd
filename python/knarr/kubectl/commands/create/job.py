"""kubectl create job: from an image, or from the template of a CronJob."""

from __future__ import annotations

from knarr.client.resources import JOBS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import (
    CREATE,
    container,
    create,
    metadata,
    name_argument,
    new_object,
    pod_template,
)
from knarr.kubectl.session import Object, Session


def _create_job(session: Session, line: Line) -> None:
    name, command, flags = name_argument(line), line.words[1:], line.flags
    if bool(flags.image) == bool(flags.from_):
        raise CommandError("either --image or --from must be specified")
    if command and flags.from_:
        raise CommandError("cannot specify --from and command")
    if flags.from_:
        item = _job_from_cronjob(session, name, flags.from_)
    else:
        spec = {"template": pod_template([container(name, flags.image, command)], restart="Never")}
        item = new_object(session, JOBS, metadata(name), spec=spec, status={})
    create(session, JOBS, item, "failed to create job: ")


def _job_from_cronjob(session: Session, name: str, source: str) -> Object:
    """The job that a CronJob (`cronjob/tick`) would start now. The CronJob owns it."""
    word, slash, cronjob = source.partition("/")
    if not slash:
        raise CommandError("from must be an existing cronjob")
    kind = session.kind(word)
    found = session.get(kind.resource.path(session.namespace, cronjob))
    if kind.resource.kind != "CronJob":
        raise CommandError(f"unknown object type *{kind.resource.version}.{kind.resource.kind}")
    pattern = found["spec"]["jobTemplate"]
    made = pattern.get("metadata") or {}
    annotations = {"cronjob.kubernetes.io/instantiate": "manual"} | (made.get("annotations") or {})
    meta = metadata(name, labels=made.get("labels"), annotations=annotations)
    meta["ownerReferences"] = [
        {
            "apiVersion": "batch/v1",
            "kind": "CronJob",
            "name": found["metadata"]["name"],
            "uid": found["metadata"]["uid"],
            "controller": True,
        }
    ]
    return new_object(session, JOBS, meta, spec=pattern["spec"], status={})


COMMAND = Command(
    usage="NAME (--image=IMAGE [-- COMMAND...] | --from=cronjob/NAME) [flags]",
    help="Create a job.",
    run=_create_job,
    flags=(
        *CREATE,
        Flag("image", "The image to run."),
        Flag("from", "The CronJob to start now: cronjob/NAME."),
    ),
)
