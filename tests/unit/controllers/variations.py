"""One reconcile of a few objects, of which a test changes some fields."""

from copy import deepcopy

from knarr.client.errors import NotFound
from knarr.controllers.runtime.declare import Unanswered
from knarr.controllers.runtime.given import given

from tests.unit.controllers.support import START

MISSING = NotFound(404, "NotFound", "missing")


def varied_views(controller, objects, changes, settings=None):
    """objects: by any name. changes: a value for each path of keys, which are separated by spaces; None removes it."""
    objects = deepcopy(objects)
    for path, value in changes.items():
        *parents, last = path.split()
        parent = objects
        for step in parents:
            parent = parent.setdefault(step, {})
        parent[last] = deepcopy(value)
        if value is None:
            del parent[last]
    versions = {watch.resource.kind: watch.resource.api_version for watch in controller.watches}
    watched = [each | {"apiVersion": versions[each["kind"]]} for each in objects.values() if each["kind"] in versions]
    return given(controller, watched, settings)


def planned(controller, views, key, response=MISSING, now=START):
    """The plan, if the server gives this response to each request."""
    responses = {}
    while True:
        try:
            return controller.reconcile(views.answered(responses), key, now)
        except Unanswered as asked:
            responses |= dict.fromkeys(asked.questions, response)


def summary(plan):
    """Each patch as the fields that it sets, each other write as its verb, each Event's reason, and `later`."""
    words = []
    for write in plan.writes:
        fields = [field for part in write.body.values() for field in part or ()] if write.verb == "patch" else []
        telling = [each for each in fields if each not in ("message", "lastPhaseTransitionTime")]
        words.append(",".join(telling) or write.verb)
    return " ".join([*words, *(event.reason for event in plan.events), *["later"] * bool(plan.requeue_after)])
