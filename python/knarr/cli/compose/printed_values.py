"""Warns if the output of `compose convert` reveals values that are not in the Compose file, such as those of `.env`."""

import json
from collections.abc import Iterator, Sequence

from knarr.compose.reader import Project
from knarr.kits.objects import Object, name_of


def warnings_of_values(project: Project, objects: Sequence[Object]) -> Iterator[str]:
    if secrets := [name_of(each) for each in objects if each["kind"] == "Secret"]:
        yield f"the output has Secrets with their values ({', '.join(secrets)}); remove them before you commit it"
    for title, service in project.config["services"].items():
        written = json.dumps(list(_annotation_sources((project.written.get("services") or {}).get(title) or {})))
        values = (value for source in _annotation_sources(service) for value in source.values())
        if "$" in written and any(json.dumps(str(value))[1:-1] not in written for value in values):
            yield f"services.{title}: a label or annotation has a variable's value, which is outside the Secrets"


def _annotation_sources(service: Object) -> Iterator[Object]:
    sources = service.get("labels"), (service.get("deploy") or {}).get("labels"), service.get("annotations")
    return filter(None, sources)
