"""What `up` does before its release: it converts the project, builds it, and gets its images onto the nodes."""

import math
from dataclasses import replace
from typing import NamedTuple

from knarr.client.http import HttpClient
from knarr.compose import checks, identity, images
from knarr.compose.convert import Application, convert
from knarr.compose.image_data import refuse_losing_image_data
from knarr.compose.image_versions import Images
from knarr.compose.names import object_name
from knarr.compose.placement.decision import place
from knarr.compose.request import Output, Request, selected_part
from knarr.compose.stored import WORKLOADS, Stored
from knarr.compose.target import examine
from knarr.kits.objects import name_of


class Prepared(NamedTuple):
    """A project that is ready for its release.

    application: the selected services, with their final images.
    """

    application: Application
    images: Images | None = None


def prepare(
    stored: Stored,
    request: Request,
    data_dir: str | None,
    output: Output,
    *,
    seconds: float = math.inf,
    real: HttpClient | None = None,
) -> Prepared:
    """Prepare a project for `up`.

    real: the cluster, if `stored` is a plan's copy. Nothing is built or pulled then. Raises Refusal, ApiError.
    """
    project = request.project
    target = examine(stored.client, project, data_dir)
    running = set(map(name_of, stored.own(*WORKLOADS)))
    whole = convert(project, target)
    first = selected_part(whole, request, running)
    check_project(stored, request, first)
    place(stored, first)
    needed = {each.container["image"] for each in first.components}
    built = [each for each in whole.components if each.container["image"] in needed]
    if real:
        images.foresee_images(built, real.connection, data_dir)
    elif host := images.building_host(built, stored.client.connection, data_dir):
        images.build_images(host, built, output.show, output.say)
    versions = Images(stored, built, output.show, output.warn, real)
    titles = [each.title for each in first.components]
    known = versions.foresee(request.pull) if real else versions.prepare(request.pull, seconds, titles)
    application = selected_part(convert(project, replace(target, images=known)), request, running)
    for warning in application.warnings:
        output.warn(warning)
    refuse_losing_image_data(stored, application, real)
    versions.read_cluster()
    return Prepared(application, versions)


def check_project(stored: Stored, request: Request, application: Application) -> None:
    """Run the checks that need no images, so that a refusal comes before a long build. Raises Refusal, ApiError."""
    project = request.project
    identity.check_directory(stored, request.directory)
    names = set(map(object_name, (*project.config["services"], *project.inactive)))
    identity.check_services(stored, stored.own(*WORKLOADS), names)
    check_files(stored, request, application)
    checks.has_namespace(stored)
    checks.missing_claims(stored, application)
    checks.check_host_names(stored, application.objects())


def check_files(stored: Stored, request: Request, application: Application) -> None:
    """Check that the user has not left out one of the project's Compose files. Raises Refusal, ApiError."""
    if not (request.removes_orphans or request.services):
        identity.check_files(stored, application, request.project.files, request.project.inactive)
