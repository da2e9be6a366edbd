"""kubectl create cronjob."""

from knarr.client.resources import CRON_JOBS
from knarr.kubectl.command import Command
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.generators.objects import (
    CREATE,
    build_container,
    build_metadata,
    create_new,
    name_argument,
    pod_template,
)
from knarr.kubectl.session import Session


def _create_cronjob(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    pods = pod_template([build_container(name, flags.image, line.words[1:])], restart=flags.restart or "OnFailure")
    spec = {"schedule": flags.schedule, "jobTemplate": {"metadata": build_metadata(name), "spec": {"template": pods}}}
    create_new(session, CRON_JOBS, build_metadata(name), "failed to create cronjob: ", spec=spec, status={})


COMMAND = Command(
    usage="NAME --image=IMAGE --schedule='0/5 * * * *' [flags] [-- COMMAND...]",
    help="Create a cron job.",
    run=_create_cronjob,
    flags=(
        *CREATE,
        Flag("image", "The image to run.", required=True),
        Flag("schedule", "When to run it, as in a crontab.", required=True),
        Flag("restart", "What to do when the container ends: OnFailure (the default) or Never."),
    ),
    aliases=("cj",),
)
