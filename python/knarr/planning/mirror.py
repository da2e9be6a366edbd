"""`Mirror`: lets an unchanged command run against the copy.

    kind                     a read goes to      a write goes to
    one that the copy holds  the copy            the real server as a dry run, and its result to the copy
    Secret                   the real server     the same, with masked values
    any other                the real server     the real server as a dry run

Time passes in the copy only while the command sleeps.
"""

import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, urlencode

from knarr.client import resources
from knarr.client.errors import Conflict, Forbidden, Invalid, NotFound, TooManyRequests, error_from_status
from knarr.client.http import PATCH_TYPES, HttpClient
from knarr.client.protocol import Object, Resource
from knarr.client.wire import finish
from knarr.planning.changed_fields import changed_fields
from knarr.planning.child import Child, resource_fields
from knarr.planning.dry_runs import DryRuns
from knarr.planning.errors import CommandStuck, NamespaceNotCopied, PlanError
from knarr.planning.guard import Target, decoded, parse_path, request_of
from knarr.planning.kinds import COPIED
from knarr.planning.report import ObjectChange
from knarr.planning.snapshot import Snapshot
from knarr.planning.writes import Write

_JSON: Final = "application/json"
#: A command counts as stuck once it has slept this often while the copy is at rest. A drain retries after five sleeps.
_IDLE_SLEEPS_MAX: Final = 12
_BOOKKEEPING: Final = ("/metadata/managedFields", "/metadata/resourceVersion")
_SET_BY_SERVER: Final = ("resourceVersion", "managedFields", "generation")

Key = tuple[str, str, str, str]  # group, plural, namespace, name


class _Write(NamedTuple):
    method: str
    path: str
    body: Any
    content_type: str = _JSON

    @property
    def is_dry_run(self) -> bool:
        """Whether the command itself asked for a dry run."""
        return "dryRun=" in self.path


class Mirror:
    """A `Wire` that blocks. `real` must be read-only."""

    def __init__(self, real: HttpClient, snapshot: Snapshot, child: Child, dry_runs: DryRuns) -> None:
        self._real = real
        self._snapshot = snapshot
        self._child = child
        self._dry_runs = dry_runs
        self._resources = {(each.resource.group, each.resource.plural): each.resource for each in snapshot.served}
        self._copied = {(each.group, each.version, each.plural): each for each in (*COPIED, *snapshot.gateway_kinds)}
        self._changes: dict[Key, ObjectChange] = {}
        self._writes: dict[Key, Write] = {}
        self._written: dict[Key, Object | None] = {}  # Each object after its last write, or None if it was deleted.
        self.idle_sleeps = 0
        self.blocked_pods: set[tuple[str, str]] = set()  # Pods whose last eviction was refused.
        #: Whether the command waits for deletions of this kind without calling this wire's `sleep`. If so, the delete
        #: request itself advances the copy until the object is gone.
        self.awaits_deletion: Callable[[Resource], bool] = lambda resource: False
        self.to_object: Callable[[Object], Object] = lambda item: item

    @property
    def changes(self) -> list[ObjectChange]:
        return sorted(self._changes.values())

    @property
    def writes(self) -> list[Write]:
        return list(self._writes.values())

    async def do(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        verb, path, body = request_of(method, arguments)
        target = parse_path(path)
        if target is None or (target.group, target.plural) not in self._resources:
            return await self._real.wire.do(method, *arguments, **options)
        self._check_namespace(target)
        if verb == "GET":
            response = self._read(path, target, options.get("accept", _JSON))
        else:
            response = self._write(target, _Write(verb, path, decoded(body), options.get("content_type", _JSON)))
        return self.to_object(response) if options.get("form") == "object" else json.dumps(response).encode()

    async def sleep(self, seconds: float) -> None:
        """Let the copy take one step. Raises CommandStuck."""
        self.idle_sleeps = 0 if self._child.call("step") else self.idle_sleeps + 1
        if self.idle_sleeps > _IDLE_SLEEPS_MAX:
            raise CommandStuck

    def _check_namespace(self, target: Target) -> None:
        coverage = self._snapshot.coverage
        namespace = target.name if (target.group, target.plural) == ("", "namespaces") else target.namespace
        is_incomplete = any(each.namespaced and each.group_resource in coverage.partial for each in COPIED)
        if namespace and namespace not in coverage.namespaces and is_incomplete:
            raise NamespaceNotCopied(namespace)

    def _copied_resource(self, target: Target) -> Resource | None:
        """The target's resource, if that kind was copied for the target's namespace; else None."""
        resource = self._copied.get((target.group, target.version, target.plural))
        if resource == resources.NAMESPACES and target.name:
            return resource
        return resource if resource and self._snapshot.coverage.has(resource, target.namespace) else None

    def _send_to_copy(
        self, method: str, path: str, body: Any = None, content_type: str = _JSON, accept: str = _JSON
    ) -> Object:
        reply = self._child.call(
            "request", method=method, path=path, body=body, content_type=content_type, accept=accept
        )
        if "refusal" in reply:
            raise error_from_status(reply["refusal"])
        response: Object = reply["response"]
        return response

    def _read(self, path: str, target: Target, accept: str = _JSON) -> Object:
        if self._copied_resource(target) not in (None, resources.SECRETS):
            return self._send_to_copy("GET", path, accept=accept)
        if target.name and not target.subresource and _key(target) in self._written:
            if (written := self._written[_key(target)]) is None:
                raise NotFound(404, "NotFound", f'{target.plural} "{target.name}" not found')
            return written
        response: Object = json.loads(finish(self._real.request("GET", path, accept=accept)))
        return response

    def _write(self, target: Target, write: _Write) -> Object:
        if target.subresource == "eviction":
            return self._evict(write.path, target, write.body)
        if write.content_type == PATCH_TYPES["json"]:
            return self._patch_field_managers(target, write)
        if write.method == "POST":
            target = target._replace(name=write.body["metadata"].get("name") or "")
            self._check_namespace(target)
        before = self._current(target) if write.method != "POST" else None
        result = self._dry_run(target, write, before)
        if write.method == "DELETE":
            return self._delete(write.path, target, write.body, before, result)
        if (resource := self._copied_resource(target)) is None:
            response = result or _guess_response(target, before, write.body)
        else:
            if write.content_type == PATCH_TYPES["apply"] and before and result:
                # Send the apply itself first, because only an apply sets the field managers that the command expects.
                with suppress(Conflict, Invalid):
                    self._write_to_copy(resource, write, None)
            response = self._write_to_copy(resource, _request_for_copy(resource, target, write, before, result), result)
        if not write.is_dry_run and (before is None or _content(before) != _content(response)):
            is_guess = resource is None and result is None
            self._record(target, before, response, is_guess=is_guess)
            if resource == resources.NAMESPACES:
                self._child.call("react")  # Pods need the namespace's ServiceAccount.
        return response

    def _patch_field_managers(self, target: Target, write: _Write) -> Object:
        """Handle the JSON patch with which a first server-side apply rewrites the field managers.

        No command sends any other JSON patch.
        """
        if any(each["path"] not in _BOOKKEEPING for each in write.body):
            raise PlanError("a JSON patch cannot be planned")
        if self._copied_resource(target):
            response = self._send_to_copy("PATCH", write.path, write.body, write.content_type)
        else:
            response = self._read(write.path.partition("?")[0], target)
        self._written[_key(target)] = response
        return response

    def _dry_run(self, target: Target, write: _Write, before: Object | None) -> Object | None:
        """The result of a dry run. None if the real server cannot tell, as when the change already wrote the object."""
        if _key(target) in self._written:
            return None
        path, _, query = write.path.partition("?")
        if kept := urlencode([(name, value) for name, value in parse_qsl(query) if name != "dryRun"]):
            path += f"?{kept}"
        body = _without_version_of(before, write.body)
        return self._dry_runs.send(write.method, path, target, body, write.content_type)

    def _current(self, target: Target) -> Object | None:
        """The object as the copy or the real server has it. None if it is missing, or the user may not read it."""
        resource = replace(self._resources[target.group, target.plural], version=target.version)
        path = resource.path(target.namespace, target.name)
        try:
            if self._copied_resource(target):
                return self._send_to_copy("GET", path)
            return self._read(path, target._replace(subresource=""))
        except Forbidden, NotFound:
            return None

    def _write_to_copy(self, resource: Resource, write: _Write, result: Object | None) -> Object:
        clean = self._snapshot.cleaner.clean
        try:
            return self._send_to_copy(write.method, write.path, clean(resource, write.body), write.content_type)
        except Invalid:
            if result is None:
                raise
        # The real server accepted the object that the copy rejects, so store it without validation. The two servers
        # may have different ranges or features.
        cleaned = clean(resource, result)
        if not write.is_dry_run:
            self._child.call("load", resource=resource_fields(resource), objects=[cleaned])
        return cleaned

    def _delete(self, path: str, target: Target, options: Any, before: Object | None, result: Object | None) -> Object:
        resource = self._resources[target.group, target.plural]
        response = result or {"kind": "Status", "status": "Success"}
        if self._copied_resource(target) and (before is not None or result is None):
            response = self._send_to_copy("DELETE", path, options)
        elif resource == resources.CUSTOM_RESOURCE_DEFINITIONS:
            custom_kinds = (*self._snapshot.owner_kinds, *self._snapshot.gateway_kinds)
            for kind in (each for each in custom_kinds if each.group_resource == target.name):
                for item in self._send_to_copy("GET", kind.path())["items"]:
                    self._send_to_copy(
                        "DELETE", kind.path(item["metadata"].get("namespace", ""), item["metadata"]["name"])
                    )
        for kind in self._snapshot.owner_kinds:
            if kind.group_resource == resource.group_resource and _key(target) not in self._written:
                self._send_to_copy("DELETE", kind.path(target.namespace, target.name), options)
        self._record(target, before, None)
        while self.awaits_deletion(resource) and self._is_still_there(target, before):
            if not self._child.call("step"):
                raise CommandStuck(f"{resource.kind} {target.name} is never gone")
        return response

    def _is_still_there(self, target: Target, deleted: Object | None) -> bool:
        current = self._current(target)
        return bool(current and deleted and current["metadata"]["uid"] == deleted["metadata"]["uid"])

    def _evict(self, path: str, target: Target, eviction: Object) -> Object:
        pod = target.namespace, target.name
        if pod not in self.blocked_pods:
            with suppress(NotFound):  # The pod exists only in the copy.
                self._dry_runs.send("POST", path, target, eviction, _JSON)
        self.blocked_pods.discard(pod)
        try:
            response = self._send_to_copy("POST", path, eviction)
        except TooManyRequests:
            self.blocked_pods.add(pod)
            raise
        self.idle_sleeps = 0
        return response

    def _record(self, target: Target, before: Object | None, item: Object | None, *, is_guess: bool = False) -> None:
        action = "delete" if item is None else "create" if before is None else "update"
        name = target.name or (item or {})["metadata"].get("generateName", "")
        key = _key(target._replace(name=name))
        if (earlier := self._changes.get(key)) and action != "delete":
            action = "create" if earlier.action == "create" else "update"
        held = self._copied_resource(target)
        resource = replace(self._resources[target.group, target.plural], version=target.version)
        first = self._writes[key].before if key in self._writes else before
        after = self._current(target) if held and target.subresource else item
        self._writes[key] = Write(resource, target.namespace, name, first, after, is_copied=held is not None)
        is_whole = not is_guess and bool(held or not target.subresource)
        # List no fields for an EndpointSlice, because its masked addresses would look real in the report.
        has_masks = held == resources.ENDPOINT_SLICES
        fields = changed_fields(resource.kind, first, after) if is_whole and not has_masks else ()
        self._changes[key] = ObjectChange(
            kind=resource.kind, namespace=target.namespace, name=name, action=action, fields=fields
        )
        self._written[key] = item
        self._dry_runs.note(target, is_deletion=item is None)
        self.idle_sleeps = 0


def _key(target: Target) -> Key:
    return target.group, target.plural, target.namespace, target.name


def _request_for_copy(
    resource: Resource, target: Target, write: _Write, before: Object | None, result: Object | None
) -> _Write:
    """The write to send to the copy.

    Its body is the dry run's result, so that the copy gets the webhooks' changes. Without a result, the command's own
    write is returned.
    """
    # For a Service, use the command's own write, because a dry run gives all Services the same address and port.
    if result is None or resource == resources.SERVICES or target.subresource:
        return write
    dropped = (*_SET_BY_SERVER, "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds")
    body = result | {"metadata": {key: value for key, value in result["metadata"].items() if key not in dropped}}
    query = "?dryRun=All" if write.is_dry_run else ""
    if before is None:
        return _Write("POST", resource.path(target.namespace) + query, body)
    return _Write("PUT", resource.path(target.namespace, target.name) + query, body)


def _content(item: Object) -> Object:
    return item | {"metadata": {key: value for key, value in item["metadata"].items() if key not in _SET_BY_SERVER}}


def _without_version_of(current: Object | None, body: Any) -> Any:
    """Remove a resourceVersion that the command has read from the copy, because the real server has other versions."""
    metadata = body.get("metadata") if isinstance(body, dict) else None
    if not metadata or not current or metadata.get("resourceVersion") != current["metadata"].get("resourceVersion"):
        return body
    return body | {"metadata": {key: value for key, value in metadata.items() if key != "resourceVersion"}}


def _guess_response(target: Target, before: Object | None, body: Object) -> Object:
    """Make up the response to a write that no server has answered. Commands read only its type and metadata."""
    identity = {"name": target.name} | ({"namespace": target.namespace} if target.namespace else {})
    metadata = identity | (before or {}).get("metadata", {}) | (body.get("metadata") or {})
    return (before or {}) | body | {"metadata": metadata}
