"""Lets a test go on as a user who has rights in only one namespace."""

from dataclasses import replace

from knarr.client import HttpClient, resources
from knarr.client.errors import Forbidden
from knarr.client.wire import Blocking, finish
from knarr.compose import checks
from knarr.compose.names import PART_OF
from knarr.compose.stored import Stored

from tests.support.polling import eventually


def become_editor(session):
    """Create the project's namespace, and make the session's later requests as a user with the role `edit` there."""
    admin, namespace = session.stored.client, session.stored.namespace
    checks.create_namespace(session.stored)
    binding = {
        "metadata": {"name": "ann"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "edit"},
        "subjects": [{"kind": "User", "name": "ann"}],
    }
    finish(admin.create(resources.ROLE_BINDINGS, binding, namespace))
    client = HttpClient(replace(admin.connection, headers=(("Impersonate-User", "ann"),)), wire=Blocking())
    session.stored = Stored(client, namespace, {PART_OF: "shop"})

    def is_usable():
        try:
            return finish(client.list(resources.SERVICE_ACCOUNTS, namespace))["items"]
        except Forbidden:
            return False

    eventually(is_usable)
