"""Views of plain dicts, for tests of a reconcile without a server or a clock."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from knarr._core import View
from knarr.client.protocol import Resource
from knarr.controllers.runtime.declare import Controller, Views, bind_views, view_requirements


def empty_views(controller: Controller) -> dict[Resource, View]:
    return {
        resource: View(fields, indexes=indexes, label_index=labels)
        for resource, (fields, indexes, labels) in view_requirements([controller]).items()
    }


def given(
    controller: Controller, objects: Iterable[Mapping[str, Any]], settings: Mapping[str, Any] | None = None
) -> Views:
    """Build the views in which `controller` reads these objects. Missing uids and resourceVersions are generated.
    Raises ValueError for a kind that the controller does not watch."""
    views = empty_views(controller)
    kinds = {(resource.api_version, resource.kind): view for resource, view in views.items()}
    for revision, item in enumerate(objects, 1):
        view = kinds.get((item["apiVersion"], item["kind"]))
        if view is None:
            watched = ", ".join(f"{version} {kind}" for version, kind in kinds)
            raise ValueError(
                f"{controller.name} does not watch {item['kind']} of {item['apiVersion']}: it watches {watched}"
            )
        made_up = {"uid": f"uid-{revision}", "resourceVersion": str(revision)}
        event = {"type": "ADDED", "object": {**item, "metadata": made_up | item["metadata"]}}
        view.chunk(json.dumps(event).encode() + b"\n")
    return bind_views(controller, views, settings)
