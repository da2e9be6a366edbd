"""The user's arguments to `up`, and the part of the project that they select."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from knarr.compose.component import Component
from knarr.compose.convert import Application
from knarr.compose.reader import Project
from knarr.compose.waiting import Show
from knarr.kits.objects import name_of


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The arguments of `up`.

    services: empty for all. directory: the directory that the project may be named after. pull: the value of --pull.
    """

    project: Project
    services: Sequence[str] = ()
    with_dependencies: bool = True
    directory: Path | None = None
    pull: str | None = None
    removes_orphans: bool = False


@dataclass(frozen=True, slots=True)
class Output:
    show: Show = lambda title, state: None
    warn: Callable[[str], None] = lambda text: None
    say: Callable[[str], None] = lambda text: None


def selected_part(application: Application, request: Request, running: Collection[str]) -> Application:
    """Select the named services, their dependencies, and running dependents that have `restart: true`.

    running: the names of the project's workloads.
    """
    if not request.services:
        return application
    titles = set(request.services)
    if request.with_dependencies:
        titles |= dependencies_of(application.components, titles)
        for each in application.components:
            if each.name in running and any(other.restart and other.title in titles for other in each.dependencies):
                titles.add(each.title)
    components = [each for each in application.components if each.title in titles]
    others = [each for each in application.components if each.title not in titles]
    used = {name for each in components for name in each.claims}
    return replace(
        application,
        components=components,
        claims=[each for each in application.claims if name_of(each) in used],
        external_claims=[each for each in application.external_claims if each in used],
        inactive=[*application.inactive, *others],
    )


def dependencies_of(components: Sequence[Component], titles: Collection[str]) -> set[str]:
    """The direct and indirect dependencies of some services. `components` must list dependencies before dependents."""
    reached: set[str] = set()
    for each in reversed(components):
        if each.title in titles or each.title in reached:
            reached |= {other.title for other in each.dependencies}
    return reached
