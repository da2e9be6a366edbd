"""kubectl create job: from an image, or from the template of a CronJob."""

from knarr.client.resources import JOBS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import (
    CREATE,
    build_container,
    build_metadata,
    create_new,
    name_argument,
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
        meta, spec = _job_from_cronjob(session, name, flags.from_)
    else:
        meta = build_metadata(name)
        spec = {"template": pod_template([build_container(name, flags.image, command)], restart="Never")}
    create_new(session, JOBS, meta, "failed to create job: ", spec=spec, status={})


def _job_from_cronjob(session: Session, name: str, source: str) -> tuple[Object, Object]:
    """The metadata and spec of the Job that a CronJob (`cronjob/tick`) would start now. The CronJob owns the Job."""
    word, slash, cronjob = source.partition("/")
    if not slash:
        raise CommandError("from must be an existing cronjob")
    kind = session.kind(word)
    found = session.get(kind.resource.path(session.namespace, cronjob))
    if kind.resource.kind != "CronJob":
        raise CommandError(f"unknown object type *{kind.resource.version}.{kind.resource.kind}")
    job_template = found["spec"]["jobTemplate"]
    inherited = job_template.get("metadata") or {}
    annotations = {"cronjob.kubernetes.io/instantiate": "manual"} | (inherited.get("annotations") or {})
    meta = build_metadata(name, labels=inherited.get("labels"), annotations=annotations)
    identity = {field: found["metadata"][field] for field in ("name", "uid")}
    meta["ownerReferences"] = [{"apiVersion": "batch/v1", "kind": "CronJob", **identity, "controller": True}]
    return meta, job_template["spec"]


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
