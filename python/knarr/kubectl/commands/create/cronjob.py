"""kubectl create cronjob."""

from __future__ import annotations

from typing import Final

from knarr.client.protocol import Resource
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import CREATE, container, create, draft, metadata, name_of, template
from knarr.kubectl.session import Session

_CRONJOBS: Final = Resource("batch", "v1", "cronjobs", "CronJob")


def _cronjob(session: Session, line: Line) -> None:
    name, flags = name_of(line), line.flags
    pods = template([container(name, flags.image, line.words[1:])], restart=flags.restart or "OnFailure")
    spec = {"schedule": flags.schedule, "jobTemplate": {"metadata": metadata(name), "spec": {"template": pods}}}
    item = draft(session, _CRONJOBS, metadata(name), spec=spec, status={})
    create(session, _CRONJOBS, item, "failed to create cronjob: ")


COMMAND = Command(
    usage="NAME --image=IMAGE --schedule='0/5 * * * *' [flags] [-- COMMAND...]",
    help="Create a cron job.",
    run=_cronjob,
    flags=(
        *CREATE,
        Flag("image", "The image to run.", required=True),
        Flag("schedule", "When to run it, as in a crontab.", required=True),
        Flag("restart", "What to do when the container ends: OnFailure (the default) or Never."),
    ),
    aliases=("cj",),
)
