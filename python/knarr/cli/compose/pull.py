"""knarr compose pull"""

import click

from knarr.cli.compose.shared import SERVICES, TIMEOUT, always, project_in_cluster, show, warn
from knarr.cli.global_flags import open_session
from knarr.cluster.refusal import Refusal
lazy from knarr.compose.convert import convert
lazy from knarr.compose.identity import check_directory
lazy from knarr.compose.image_versions import Images
lazy from knarr.compose.reader import Selection, read_project
lazy from knarr.compose.target import data_directory, examine


@click.command()
@SERVICES
@click.option("--include-deps", is_flag=True, help="Also pull for the services that these depend on.")
@click.option("--ignore-pull-failures", is_flag=True, help="Only warn of an image that cannot be pulled.")
@click.option("-q", "--quiet", is_flag=True, help="Print no progress.")
@TIMEOUT
@always("--ignore-buildable")
@click.pass_obj
def pull(
    given: tuple[Selection, str],
    services: tuple[str, ...],
    include_deps: bool,
    ignore_pull_failures: bool,
    quiet: bool,
    timeout: int,
) -> None:
    """Pull the newest images onto the nodes. The next `up` uses them."""
    selection, namespace = given
    project = read_project(selection, services)
    with project_in_cluster(project.name, namespace) as stored:
        check_directory(stored, selection.naming_directory())
        target = examine(stored.client, project, data_directory(open_session().kubeconfigs))
        components = convert(project, target).components
        titles = set(services)
        # Each service is listed after its dependencies, so one backward pass also finds indirect dependencies.
        for each in reversed(components) if include_deps else ():
            if each.title in titles:
                titles.update(dependency.title for dependency in each.dependencies)
        images = Images(stored, components, (lambda _title, _state: None) if quiet else show, warn)
        try:
            images.pull(titles, timeout)
        except Refusal as refusal:
            if not ignore_pull_failures:
                raise
            warn(refusal.message)
