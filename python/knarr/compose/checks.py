"""What `up` checks before it changes anything."""

import re
from collections.abc import Sequence
from typing import Final

from knarr.client import resources
from knarr.client.errors import AlreadyExists, BadRequest, Forbidden, Invalid, NotFound
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.compose.component import Component
from knarr.compose.convert import Application
from knarr.compose.deleted_volumes import undo_hint
from knarr.compose.names import PART_OF, reference_to
from knarr.compose.removal import CLAIM
from knarr.compose.stored import MANAGED, Stored
from knarr.conventions.served_hosts import PATH as SERVED_HOSTS_PATH
from knarr.conventions.served_hosts import served_hosts
from knarr.kits.objects import Object, name_of, namespaced_name, uid_of
from knarr.kits.text.wording import format_names
from knarr.releasing.server_checks import NotRead, ask_server

_OTHER_HOST: Final = "choose another `host` in `x-knarr`"
#: These errors from a pod's dry run are ignored, because they do not apply to the real pod. A controller creates the
#: real pod, using the controller's permissions. And the real pod replaces a running pod, which frees its quota.
_UNRELATED_REFUSAL: Final = re.compile(
    r"exceeded quota|status unknown for quota|service ?account|cannot create resource"
)


def has_namespace(stored: Stored) -> bool:
    """Whether the project's namespace exists. Raises Refusal if it is being deleted. Also raises ApiError."""
    try:
        namespace = finish(stored.client.get(resources.NAMESPACES, stored.namespace))
    except Forbidden:  # The user may still have rights inside the namespace.
        return True
    except NotFound:
        return False
    if "deletionTimestamp" in namespace["metadata"]:
        raise _terminating_namespace_error(stored.namespace)
    return True


def create_namespace(stored: Stored) -> None:
    """Create the project's namespace, unless it exists. Raises Refusal, ApiError."""
    try:
        finish(stored.client.create(resources.NAMESPACES, {"metadata": {"name": stored.namespace}}))
    except AlreadyExists as error:  # In a plan, a namespace that is gone from the copy may still be terminating.
        if "is being deleted" in error.message:
            raise _terminating_namespace_error(stored.namespace) from None


def _terminating_namespace_error(namespace: str) -> Refusal:
    hint = f"wait until it is gone. {undo_hint(namespace)}"
    return Refusal(f"the namespace {namespace} is being deleted", hint)


def missing_claims(stored: Stored, application: Application) -> list[Object]:
    """The claims to create.

    An existing claim is used as it is, unless another project has made it. Raises Refusal, ApiError.
    """
    present = {name_of(each): each for each in stored.list_of(resources.PERSISTENT_VOLUME_CLAIMS, {})}
    for name in application.external_claims:
        if name not in present:
            problem = f"the external volume {name} is not a claim in the namespace {stored.namespace}"
            raise Refusal(problem, f"create the {CLAIM} (docs/guides/storage.md), or remove `external`")
    for name in (*application.external_claims, *map(name_of, application.claims)):
        if name in present and "deletionTimestamp" in present[name]["metadata"]:
            hint = "run `knarr compose down`; `knarr volume restore --from bin` then brings its data back"
            raise Refusal(f"the claim {name} is being deleted", hint)
    for name in present.keys() & set(map(name_of, application.claims)):
        labels = present[name]["metadata"].get("labels") or {}
        if MANAGED.items() <= labels.items() and labels.get(PART_OF) != application.labels[PART_OF]:
            problem = (
                f"the volume {name} in the namespace {stored.namespace} belongs to the project {labels.get(PART_OF)}"
            )
            raise Refusal(problem, "give it another `name`, or share it with `external: true`")
    return [each for each in application.claims if name_of(each) not in present]


def check_accepted(stored: Stored, new: Sequence[Object], others: Sequence[Object]) -> dict[str, Object]:
    """Send every object as a dry run, and return the results by their references. Raises Refusal, ApiError."""
    problems = []
    results = {}
    for item in (*new, *others):
        try:
            if item in new:
                results[reference_to(item)] = stored.create(item, dry_run=True)
            elif item["kind"] != "Job":
                results[reference_to(item)] = stored.write(item, dry_run=True)[1]
            elif stored.find_own(item):  # A Job cannot be changed, so it will be replaced.
                stored.create(item | {"metadata": item["metadata"] | {"name": f"{name_of(item)}-next"}}, dry_run=True)
            else:
                results[reference_to(item)] = stored.create(item, dry_run=True)
        except (AlreadyExists, BadRequest, Forbidden, Invalid) as error:
            problems.append(f"the cluster rejects {reference_to(item)}: {' '.join(error.message.split())}")
    if problems:
        raise Refusal("\n  ".join(problems), "nothing was changed; `knarr compose convert` shows the objects")
    return results


def check_pods_admitted(stored: Stored, components: Sequence[Component]) -> None:
    """Check that the server would admit the services' pods.

    Pod Security would otherwise reject a new pod only after the old one has stopped. Raises Refusal, ApiError.
    """
    for each in components:
        pod = each.template | {"metadata": each.template["metadata"] | {"generateName": f"{each.name}-"}}
        try:
            finish(stored.client.call("POST", resources.PODS.path(stored.namespace), {"dryRun": "All"}, pod))
        except (Forbidden, Invalid) as error:
            if not _UNRELATED_REFUSAL.search(error.message):
                problem = f"the cluster rejects the pods of {each.title}: {' '.join(error.message.split())}"
                raise Refusal(problem, "nothing was changed; remove what the namespace does not allow") from None


def check_host_names(stored: Stored, objects: Sequence[Object]) -> list[str]:
    """Raises Refusal if another Ingress serves one of the project's host names. Also raises ApiError.

    Returns a clause about the new host names that could not be checked.
    """
    wanted = {each["spec"]["rules"][0]["host"] for each in objects if each["kind"] == "Ingress"}
    if not wanted:
        return []
    own = stored.own("Ingress")
    try:
        ingresses = finish(stored.client.list(resources.INGRESSES))["items"]
        unseen = []
    except Forbidden:
        ingresses = stored.list_of(resources.INGRESSES, {})
        unseen = sorted(wanted.difference(*map(served_hosts, own)))
    own_uids = set(map(uid_of, own))
    for ingress in (each for each in ingresses if uid_of(each) not in own_uids):
        if taken := wanted & served_hosts(ingress):
            raise Refusal(f"the Ingress {namespaced_name(ingress)} already serves {min(taken)}", _OTHER_HOST)
    return _check_other_namespaces(stored, unseen) if unseen else []


def _check_other_namespaces(stored: Stored, hosts: Sequence[str]) -> list[str]:
    """Have the server check host names, for a user who may not list all Ingresses."""
    question = f"whether another namespace serves {format_names(hosts)}"
    try:
        answer = ask_server(stored.client, SERVED_HOSTS_PATH, {"namespace": stored.namespace, "hosts": ",".join(hosts)})
    except NotRead as error:
        return [f"{question}: {error}"]
    if answer is None:
        return [f"{question}: you may not list its Ingresses"]
    if answer["hosts"]:
        raise Refusal(f"an Ingress of another namespace already serves {answer['hosts'][0]}", _OTHER_HOST)
    return []
