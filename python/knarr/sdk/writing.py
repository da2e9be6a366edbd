"""The methods of `Client` that create, change and delete objects."""

import copy
import logging
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, Literal, Unpack, overload

from knarr._arguments import warn_caller
from knarr._core import check
from knarr.client import drain
from knarr.client.errors import ApiError, Conflict, Forbidden, Invalid, NotFound
from knarr.client.http import PATCH_TYPES, HttpClient, delete_options
from knarr.client.protocol import PatchBody, PatchType, Preconditions
from knarr.client.resources import HORIZONTAL_POD_AUTOSCALERS, NODES, PODS
from knarr.client.taints import parse_taint, taint_matches
from knarr.files.documents import SUFFIXES
from knarr.sdk import releases
from knarr.sdk.arguments import ONE_NAMESPACE, checked, collection, manifest
from knarr.sdk.history import one_entry
from knarr.sdk.kinds import Kinds, Target
from knarr.sdk.objects import InputError, Object, read_objects, reject_model, wrap_dicts
from knarr.sdk.selectors import Selector, field_selector, label_selector
from knarr.sdk.signatures import (
    ApplyOptions,
    CreateOptions,
    Items,
    K,
    PatchOptions,
    Propagation,
    Untyped,
    UpdateOptions,
)

log = logging.getLogger(__name__)

Manifest = Mapping[str, Any] | str | bytes | Path | Iterable[Any]
"""A dict, a list of them, a YAML text, or the Path of a file or directory."""

_PREREQUISITE_SECONDS: Final = 60.0  # the wait for a new CRD's kind, or a new namespace's ServiceAccount
_SILENT_SECONDS: Final = 3.0
_NO_ACCOUNT: Final = "is the ServiceAccount controller running? Without it, create that account yourself"
_TAINT_ATTEMPTS: Final = 10


class Writing:
    """The part of `Client` that writes."""

    _manager: str
    _http: HttpClient
    _kinds: Kinds

    @overload
    async def create(self, what: K, **options: Unpack[CreateOptions]) -> K: ...
    @overload
    async def create(self, what: list[K], **options: Unpack[CreateOptions]) -> list[K]: ...
    @overload
    async def create(self, what: Manifest, **options: Unpack[CreateOptions]) -> Any: ...
    @one_entry
    @checked()
    async def create(self, what: Manifest, *, namespace: str | None = None, dry_run: bool = False) -> Any:
        """Create objects; returns one object, or a list for several. Raises AlreadyExists, Invalid."""
        return await self._write_all(what, namespace, dry_run, lambda item, target: self._create(item, target, dry_run))

    async def _create(self, item: Object, target: Target, dry_run: bool) -> Any:
        path = target.resource.path(target.namespace)
        return await self._http.call("POST", path, self._write_params(dry_run), item)

    @overload
    async def apply(self, what: K, **options: Unpack[ApplyOptions]) -> K: ...
    @overload
    async def apply(self, what: list[K], **options: Unpack[ApplyOptions]) -> list[K]: ...
    @overload
    async def apply(self, what: Manifest, **options: Unpack[ApplyOptions]) -> Any: ...
    @one_entry
    @checked(**releases.CHECKS)
    async def apply(
        self,
        what: Manifest,
        *,
        namespace: str | None = None,
        force: bool = True,
        dry_run: bool = False,
        atomic: bool = False,
        timeout: float | None = None,  # noqa: ASYNC109 - SyncClient cannot use asyncio.timeout
        watch: float | None = None,
        accept: Iterable[str] | None = None,
        rollback: Literal["safe", "always", "never"] | None = None,
    ) -> Any:
        """Create or update objects with server-side apply; returns one object, or a list for several. Fields that only
        other managers set are not changed. If another manager also sets one of your fields, apply takes that field
        over, and warns if the field is an autoscaler's `replicas`. With force=False, it raises Conflict instead.

        atomic: like `knarr apply --atomic`. Check the change, apply it, wait until it works, and otherwise roll back.
        Raises knarr.releasing.ReleaseFailed, or ReleaseUnverified if it is unknown whether the release works.
        The other arguments match the flags of that command, with times in seconds.
        """
        atomic_arguments = releases.AtomicArguments(timeout, watch, accept, rollback)
        atomic_arguments.check(is_atomic=atomic, is_dry_run=bool(dry_run))
        if not atomic:
            return await self._write_all(what, namespace, dry_run, partial(self._apply, force=force, dry_run=dry_run))
        items = [self._validate(item) for item in _read_manifest(what, namespace)]

        def writer(http: HttpClient) -> releases.Write:
            other = copy.copy(self)
            other._http = http
            other._kinds = Kinds(http, self._kinds.default_namespace)
            return partial(other._apply_in_release, prerequisites=list(filter(_is_prerequisite, items)), force=force)

        command = f"{self._manager} apply"
        done = await releases.apply_atomically(
            self._http, self._kinds, command, items, namespace, writer, atomic_arguments
        )
        return done if len(done) != 1 or isinstance(what, list) else done[0]

    async def _apply(self, item: Object, target: Target, *, force: bool, dry_run: bool) -> Any:
        if not target.name:
            raise InputError(f"this {item.kind} has no metadata.name; generateName works only with create")
        path = target.resource.path(target.namespace, target.name)
        meta = {name: value for name, value in item["metadata"].items() if name != "managedFields"}

        async def send(*, force: bool) -> Any:
            params = self._write_params(dry_run) | {"force": "true" if force else "false"}
            return await self._http.call("PATCH", path, params, item | {"metadata": meta}, PATCH_TYPES["apply"])

        if force and _sets_replicas(item):
            try:
                # Try without force first, because only a conflict shows that another writer has changed `replicas`.
                return await send(force=False)
            except Conflict as conflict:
                if any(cause.get("field") == ".spec.replicas" for cause in conflict.causes()):
                    await self._warn_of_autoscaler(target, item["spec"]["replicas"])
        return await send(force=force)

    async def _warn_of_autoscaler(self, target: Target, replicas: int) -> None:
        try:
            autoscalers = await self._http.list(HORIZONTAL_POD_AUTOSCALERS, target.namespace)
        except ApiError:  # The write must work even if the user may not list autoscalers.
            return
        for autoscaler in autoscalers["items"]:
            scaled = autoscaler["spec"]["scaleTargetRef"]
            if (scaled["kind"], scaled["name"]) == (target.resource.kind, target.name):
                warn_caller(
                    f"apply sets the replicas of {target} to {replicas}, although the autoscaler "
                    f"{autoscaler['metadata']['name']} manages them; leave `replicas` out of the manifest"
                )
                return

    async def _apply_in_release(
        self, item: Object, target: Target, dry_run: bool, *, prerequisites: Items, force: bool
    ) -> Any:
        write = partial(self._apply, item, target, force=force, dry_run=dry_run)
        if dry_run:
            return await write()
        await self._wait_for_kind(item, prerequisites)
        return await self._retry_in_new_namespace(write)

    @overload
    async def update(self, item: K, **options: Unpack[UpdateOptions]) -> K: ...
    @overload
    async def update(self, item: Mapping[str, Any], **options: Unpack[UpdateOptions]) -> Any: ...
    @one_entry
    @checked()
    async def update(self, item: Mapping[str, Any], *, subresource: str = "", dry_run: bool = False) -> Any:
        """Replace an object that you have read and changed. Raises Conflict if somebody else changed it meanwhile."""
        found = self._validate(item)
        target = await self._kinds.target(found)
        path = target.resource.path(target.namespace, target.name, subresource)
        return await self._http.call("PUT", path, self._write_params(dry_run), found)

    @overload
    async def patch(self, target: K, patch: PatchBody, **options: Unpack[PatchOptions]) -> K: ...
    @overload
    async def patch(self, target: Untyped, patch: PatchBody, **options: Unpack[PatchOptions]) -> Any: ...
    @one_entry
    @checked()
    async def patch(
        self,
        target: Any,
        patch: PatchBody,
        *,
        namespace: str | None = None,
        type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
    ) -> Any:
        """Change some fields: `{"spec": {"replicas": 3}}`. type: merge, strategic, or json for a list of operations."""
        if isinstance(patch, list) != (type == "json"):
            raise InputError("type='json' needs a list of operations; all other types need an object")
        found = await self._kinds.target(target, "", namespace)
        path = found.resource.path(found.namespace, found.name, subresource)
        is_status = isinstance(patch, Mapping) and patch.keys() == {"status"}
        if is_status and not subresource and "status" in (await self._kinds.find(found.resource)).subresources:
            raise InputError(f"{found}: the server ignores a patch of the status without subresource='status'")
        try:
            return await self._http.call("PATCH", path, self._write_params(dry_run), patch, PATCH_TYPES[type])
        except Invalid as error:
            raise _without_quoted_object(error, found, patch, subresource) from None

    @one_entry
    @checked(target=manifest)
    async def delete(
        self,
        target: Any,
        name: str = "",
        namespace: str | None = None,
        *,
        grace_period: int | None = None,
        propagation: Propagation = "Background",
        missing_ok: bool = False,
    ) -> None:
        """Delete one object, a list of objects, or the objects in a YAML text or a Path. `wait(target, "delete")` waits
        until an object is gone. Dependents, such as a Job's pods, are deleted too, unless propagation is "Orphan".
        Raises NotFound, unless missing_ok."""
        items = _references(target, name, namespace)
        for found in [await self._kinds.target(item, name, namespace) for item in items]:
            try:
                await self._http.delete(
                    found.resource, found.name, found.namespace, grace_period=grace_period, propagation=propagation
                )
            except NotFound:
                if not missing_ok:
                    raise

    @one_entry
    @checked(kind=partial(collection, strict=True), namespace=ONE_NAMESPACE)
    async def delete_collection(
        self,
        kind: Untyped | type[Object],
        *,
        namespace: str | None = None,
        labels: Selector = None,
        fields: Selector = None,
        all: bool = False,
        grace_period: int | None = None,
        propagation: Propagation = "Background",
        dry_run: bool = False,
    ) -> list[str]:
        """Delete the selected objects of one namespace with one request, and return their names. An empty selector
        raises InputError: to delete every object, pass all=True."""
        params = {"labelSelector": label_selector(labels).strip(), "fieldSelector": field_selector(fields)}
        for argument, given, text in (
            ("labels", labels, params["labelSelector"]),
            ("fields", fields, params["fieldSelector"].strip("=, ")),
            ("namespace", namespace, namespace),
        ):
            if given is not None and not text:
                raise InputError(f"{argument} is empty, which could delete more than you meant")
        if bool(all) == any(params.values()):
            raise InputError("pass either a selector (labels= or fields=), or all=True")
        served = await self._kinds.find(kind)
        resource = served.resource
        if "deletecollection" not in served.verbs:
            raise InputError(f"{resource.plural} can only be deleted one by one")
        if namespace and not resource.namespaced:
            raise InputError(f"{resource.plural} have no namespace, so {namespace!r} would not limit the deletion")
        options = delete_options(grace_period, propagation, Preconditions()) | ({"dryRun": ["All"]} if dry_run else {})
        path = resource.path(self._kinds.namespace(resource, namespace))
        deleted = await self._http.call("DELETE", path, params, options)
        return [item["metadata"]["name"] for item in deleted.get("items") or []]

    @one_entry
    @checked()
    async def scale(self, target: Any, replicas: int, *, namespace: str | None = None) -> None:
        """Set the number of replicas, for any kind with a scale subresource."""
        found = await self._kinds.target(target, "", namespace)
        if "scale" not in (await self._kinds.find(found.resource)).subresources:
            raise InputError(f"a {found.resource.kind} cannot be scaled")
        await self.patch(target, {"spec": {"replicas": replicas}}, namespace=namespace, subresource="scale")

    @one_entry
    @checked()
    async def evict(self, pod: Any, *, namespace: str | None = None, grace_period: int | None = None) -> None:
        """Evict a pod, like draining a node does. Raises TooManyRequests if a disruption budget forbids it now."""
        found = await self._kinds.target_of_kind(PODS, pod, namespace)
        await drain.evict(self._http, found.namespace, found.name, drain.DrainOptions(grace_period=grace_period))

    @one_entry
    @checked()
    async def cordon(self, node: str | Mapping[str, Any]) -> None:
        """Keep new pods away from a node. Its pods keep running."""
        await drain.cordon(self._http, (await self._kinds.target_of_kind(NODES, node)).name)

    @one_entry
    @checked()
    async def uncordon(self, node: str | Mapping[str, Any]) -> None:
        """Allow new pods on a node again."""
        await drain.cordon(self._http, (await self._kinds.target_of_kind(NODES, node)).name, unschedulable=False)

    @one_entry
    @checked()
    async def taint(self, node: str | Mapping[str, Any], taint: str) -> None:
        """Give a node the taint `KEY[=VALUE]:EFFECT`. It replaces one with the same key and effect."""
        if ":" not in taint or "effect" not in (parsed := parse_taint(taint)):
            raise InputError(f"taint {taint!r} has no effect: append :NoSchedule, :PreferNoSchedule or :NoExecute")
        await self._replace_taints(node, parsed, [parsed])

    @one_entry
    @checked()
    async def untaint(self, node: str | Mapping[str, Any], taint: str) -> None:
        """Remove the taint `KEY:EFFECT`, if the node has it. `KEY` alone removes all taints with that key."""
        await self._replace_taints(node, parse_taint(taint), [])

    async def _replace_taints(self, node: object, pattern: dict[str, Any], new: Items) -> None:
        """Replace the taints that match a pattern.

        The write replaces the whole list of taints, so it includes a resourceVersion. Otherwise a concurrent change
        could be lost.
        """
        name = (await self._kinds.target_of_kind(NODES, node)).name
        for attempts_left in reversed(range(_TAINT_ATTEMPTS)):
            current = await self._http.get(NODES, name)
            kept = [each for each in current["spec"].get("taints") or [] if not taint_matches(pattern, each)]
            meta = {"resourceVersion": current["metadata"]["resourceVersion"]}
            try:
                await self._http.patch(NODES, name, {"metadata": meta, "spec": {"taints": kept + new}})
                return
            except Conflict:
                if not attempts_left:
                    raise

    def _write_params(self, dry_run: bool) -> dict[str, str]:
        params = {"fieldManager": self._manager, "fieldValidation": "Strict"}
        return params | {"dryRun": "All"} if dry_run else params

    def _validate(self, item: Mapping[str, Any]) -> Object:
        found: Object = wrap_dicts(dict(item))
        problem = check(found)
        if problem is not None:
            raise InputError(problem)
        return found

    async def _write_all(
        self, what: Manifest, namespace: str | None, dry_run: bool, write: Callable[[Object, Target], Any]
    ) -> Any:
        """Validate all objects, then write them one by one, namespaces and CRDs first."""
        items = [self._validate(item) for item in _read_manifest(what, namespace)]
        for item in items:
            meta = item.get("metadata") or {}
            if not meta.get("name") and not meta.get("generateName"):
                raise InputError(f"this {item.kind} has no metadata.name")
        results: dict[int, Any] = {}
        prerequisites: Items = []
        for index, item in sorted(enumerate(items), key=lambda pair: not _is_prerequisite(pair[1])):
            await self._wait_for_kind(item, prerequisites)
            resource = (await self._kinds.find(item)).resource
            scope = self._kinds.namespace(resource, namespace or item.metadata.get("namespace"))
            target = Target(resource, scope, item.metadata.get("name") or "")
            results[index] = await self._retry_in_new_namespace(partial(write, item, target))
            if _is_prerequisite(item) and not dry_run:
                prerequisites.append(results[index])
        done = [results[index] for index in range(len(items))]
        return done if len(done) != 1 or isinstance(what, list) else done[0]

    async def _wait_for_kind(self, item: Object, prerequisites: Items) -> None:
        """If one of these CRDs defines the object's kind, wait until the server serves it."""
        for crd in prerequisites:
            if crd.kind == "Namespace" or crd.spec.names.kind != item.kind:
                continue
            if any(f"{crd.spec.group}/{each.name}" == item.apiVersion and each.served for each in crd.spec.versions):
                await self._kinds.wait_for(item, _PREREQUISITE_SECONDS)

    async def _retry_in_new_namespace(self, write: Callable[[], Awaitable[Any]]) -> Any:
        """Retry a write in a new namespace.

        A pod is rejected until a controller has created its namespace's default ServiceAccount. Retrying works without
        the right to read ServiceAccounts. Only the message distinguishes this error from other denials.
        """
        start, pause, is_logged = time.monotonic(), 0.02, False
        while True:
            try:
                return await write()
            except Forbidden as error:
                if 'serviceaccount "default" not found' not in error.message:
                    raise
                waited, message = time.monotonic() - start, f"{error.message}: {_NO_ACCOUNT}"
                if waited >= _SILENT_SECONDS and not is_logged:
                    log.warning("%s. Retrying for up to %g s", message, _PREREQUISITE_SECONDS)
                    is_logged = True
                if waited >= _PREREQUISITE_SECONDS:
                    raise Forbidden(error.code, error.reason, message, error.details) from None
            await self._http.wire.sleep(pause)
            pause = min(2 * pause, 1.0)


def _sets_replicas(item: Object) -> bool:
    """Whether an object sets `spec.replicas`. Zero does not count, because users set it to pause an autoscaler."""
    spec = item.get("spec")
    return isinstance(spec, Mapping) and bool(spec.get("replicas"))


def _is_prerequisite(item: Object) -> bool:
    """Whether other objects may need this one to exist."""
    group = item.apiVersion.rpartition("/")[0]
    return (group, item.kind) in (("", "Namespace"), ("apiextensions.k8s.io", "CustomResourceDefinition"))


def _check_namespace(item: Object, namespace: str | None) -> None:
    meta = item.get("metadata") or {}
    if namespace and meta.get("namespace") not in (None, "", namespace):
        raise InputError(f"{item.kind} {meta.get('name')} says namespace {meta['namespace']!r}, not {namespace!r}")


def _is_manifest(target: object) -> bool:
    """Whether this is a document with objects, and not a reference to one."""
    if isinstance(target, str):
        return bool(re.search(r"""\bkind["']?\s*:[\s"']""", target))
    if isinstance(target, Mapping):
        return str(target.get("kind")).endswith("List") and "items" in target
    return isinstance(target, Path | bytes)


def _references(target: Any, name: str, namespace: str | None) -> Items:
    """What `delete` was given, one entry for each object. A manifest's namespaces and CRDs come last."""
    reject_model(target)
    is_list = isinstance(target, Iterable) and not isinstance(target, str | bytes | Mapping | Target)
    if not is_list and not _is_manifest(target):
        if isinstance(target, str) and not name and "/" not in target and target.endswith(SUFFIXES):
            raise InputError(f"for a file, write Path({target!r})")
        return [target]
    if name:
        raise InputError(f"these objects have their own names, not {name!r}; pass a namespace as namespace=")
    if is_list:
        return [each for item in target for each in _references(item, "", namespace)]
    items = _read_manifest(target, namespace)
    return sorted(items, key=_is_prerequisite)


def _read_manifest(what: Manifest, namespace: str | None) -> list[Object]:
    items = read_objects(what)
    if not items and isinstance(what, Path):
        raise InputError(f"{what} contains no objects")
    for item in items:
        _check_namespace(item, namespace)
    return items


def _without_quoted_object(error: Invalid, target: Target, patch: PatchBody, subresource: str) -> Invalid:
    """Reduce an error to its cause.

    If a patched object cannot be decoded, the server's message quotes the whole object before the cause.
    """
    quoted = re.search(r'patch: Invalid value: "(?:[^"\\]|\\.)*": ', error.message)
    if quoted is None:
        return error
    cause = error.message[quoted.end() :]
    if isinstance(patch, dict) and subresource != "scale":
        problem = check(patch | {"apiVersion": target.resource.api_version, "kind": target.resource.kind})
        if problem and "$" not in problem:  # `$patch` and other directives are valid in a patch.
            cause = problem.partition(": ")[2]
    return Invalid(error.code, error.reason, f"{target}: {cause}", error.details)
