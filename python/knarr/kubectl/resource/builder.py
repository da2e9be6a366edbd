"""The objects that a command is about: `pods`, `pod/web svc/web`, `pods a b`, `-l app=web`, `-f app.yaml`.

Source: cli-runtime `pkg/resource/builder.go` and `visitor.go`.
"""

import json
import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple
lazy from urllib.error import URLError
lazy from urllib.request import urlopen

from knarr.client.discovery import ServedResource
from knarr.client.errors import ApiError, BadRequest, NotFound
from knarr.client.pages import read_pages
from knarr.client.resources import NAMESPACES
from knarr.codec import YamlError
from knarr.files.documents import BAD_CHARACTER, SUFFIXES, flatten_lists, is_compose_file, manifest_files
from knarr.files.documents import documents as read_documents
from knarr.kits.system.bounded_read import LARGE_FILE_BYTES_MAX, read_stream
from knarr.kits.system.presence import exists, is_dir, is_file
from knarr.kubectl.errors import CommandError, collect_errors, join_messages, raise_all
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.resource.mutation import record_cause
from knarr.kubectl.session import JSON, Object, Params, Place, Session
from knarr.values import selector_matches
lazy from knarr.kubectl.hints import add_hints
lazy from knarr.kubectl.resource.kustomize import build_kustomization

FILENAME: Final = Flag(
    "filename", "Files, directories or URLs with the objects; - is standard input.", (), "f", commas=True
)
RECURSIVE: Final = Flag("recursive", "Also read the directories within the directory of -f.", default=False, short="R")
KUSTOMIZE: Final = Flag("kustomize", "A directory with a kustomization, instead of -f.", short="k")
FILES: Final = (FILENAME, RECURSIVE, KUSTOMIZE)
SELECTOR: Final = Flag("selector", "Only objects with these labels: 'a=b,c in (d,e),!f'.", short="l")
FIELD_SELECTOR: Final = Flag("field-selector", "Only objects with these fields: 'metadata.name=a'.")
ALL: Final = Flag("all", "All objects of the kinds in the namespace.", default=False)
ALL_NAMESPACES: Final = Flag("all-namespaces", "Objects of all namespaces.", default=False, short="A")

_JSON_TYPES: Final = {bool: "bool", int: "number", float: "number", str: "string", list: "array", dict: "object"}
NO_RESOURCES_MESSAGE: Final = """You must provide one or more resources by argument or filename.
Example resource specifications include:
   '-f rsrc.yaml'
   '--filename=rsrc.json'
   '<resource> <name>'
   '<resource>'"""


class Item(NamedTuple):
    """An object and its place in the API."""

    place: Place
    object: Object
    source: str = ""  # the file that the object is from, or "" for one from the server


# ---- named on the command line ----


def resolve_arguments(session: Session, line: Line, *, lists: bool = False) -> list[Place]:
    """Resolve the arguments and selectors. With `lists`, a bare kind means all its objects. Raises CommandError."""
    flags, words = line.flags, line.words
    selected = any(name in flags and getattr(flags, name) for name in ("all", "selector", "field-selector"))
    named, bulk, names = _split_arguments(session, words)
    scope = "" if "all-namespaces" in flags and flags.all_namespaces else session.namespace
    if selected or (lists and bulk and not names and not named):
        if names:
            raise CommandError("name cannot be provided when a selector is specified")
        if named:
            raise CommandError("selectors and the all flag cannot be used when passing resource/name arguments")
        if not bulk:
            raise CommandError("at least one resource must be specified to use a selector")
        kinds = dict.fromkeys(session.kind(word) for word in bulk)
        return [Place(kind, scope if kind.resource.namespaced else "") for kind in kinds]
    if not named and not bulk:
        raise CommandError(NO_RESOURCES_MESSAGE)
    pairs = named or [(bulk[0], name) for name in names]
    if not pairs:
        for word in bulk:
            session.kind(word)
        raise CommandError("resource(s) were provided, but no name was specified")
    found = [(session.kind(word), name) for word, name in pairs]
    if not scope and any(kind.resource.namespaced for kind, _ in found):
        raise CommandError("a resource cannot be retrieved by name across all namespaces")
    return [Place(kind, scope if kind.resource.namespaced else "", name) for kind, name in found]


def _split_arguments(session: Session, words: list[str]) -> tuple[list[tuple[str, str]], list[str], list[str]]:
    """Split the arguments into (kind, name) pairs, or into separate lists of kinds and names."""
    kinds = list(dict.fromkeys(words[0].split(","))) if words else []
    if len(words) > 1 and len(kinds) > 1:
        words = [f"{kind}/{name}" for kind in kinds for name in words[1:]]
    slashes = sum("/" in word for word in words)
    if slashes and slashes != len(words):
        message = (
            "there is no need to specify a resource type as a separate argument "
            "when passing arguments in resource/name form"
        )
        get = f"{session.program} get"
        example = f"'{get} resource/<resource_name>' instead of '{get} resource resource/<resource_name>'"
        raise CommandError(f"{message} (e.g. {example}")
    if not slashes:
        return [], [kind for word in kinds for kind in _expand_category(session, word)], words[1:]
    pairs = []
    for word in words:
        kind, _, name = word.partition("/")
        if "/" in name:
            raise CommandError("arguments in resource/name form may not have more than one slash")
        if not kind or not name or "," in kind:
            raise CommandError("arguments in resource/name form must have a single resource and name")
        pairs.append((kind, name))
    return pairs, [], []


def _expand_category(session: Session, word: str) -> list[str]:
    """The kinds of a category such as `all`; other words stay as they are."""
    found = [each.resource for each in session.served if word in each.categories and each.preferred]
    return [each.group_resource for each in found] or [word]


# ---- in files ----


def require_only_files(line: Line) -> None:
    """Check the command line of a command that takes its objects only from -f or -k."""
    if line.words:
        raise line.usage_error(f"Unexpected args: [{' '.join(line.words)}]")
    if not line.flags.filename:
        raise CommandError("must specify one of -f and -k")


def use_kustomization(flags: Flags) -> None:
    """Store the -k directory as the value of -f, so that only `read_raw_objects` has to tell the two flags apart."""
    if flags.filename:
        raise CommandError("only one of -f or -k can be specified")
    if flags.recursive and flags.is_given("recursive"):
        raise CommandError("the -k flag can't be used with -f or -R")
    flags.filename = (flags.kustomize,)


def read_manifests(
    session: Session, flags: Flags, errors: list[Exception] | None = None, *, local: bool = False
) -> Iterator[Item]:
    """Yield the objects in the files of -f. Each CommandError is appended to `errors` if that is given, and raised
    otherwise. Objects without a namespace get the current namespace, unless `local` is set."""
    for source, document in read_raw_objects(session, flags, errors):
        try:
            with hinting(session, source, document):
                item = _resolve_item(session, document, source, local=local)
        except CommandError as error:
            _collect_or_raise(error, errors)
        else:
            yield item


def read_raw_objects(
    session: Session, flags: Flags, errors: list[Exception] | None = None
) -> Iterator[tuple[str, Object]]:
    """The objects exactly as written in the files, each with its file name, filtered by the command's selector. This
    needs no server."""
    selector = flags.selector if "selector" in flags else ""
    if "kustomize" in flags and flags.kustomize:
        files = [(flags.kustomize, build_kustomization(flags.kustomize))]
    else:
        recursive = "recursive" in flags and flags.recursive
        files = [file for name in flags.filename for file in _read_files(session, name, recursive)]
    session.manifests.update(files)
    for source, data in files:
        document = None
        try:
            for document in read_documents(data, lines_per_document=True, odd_spaces=True):
                if is_compose_file(document) and not session.is_kubectl:
                    raise _compose_error(source)
                if "validate" in flags and flags.validate not in ("false", "ignore"):
                    _check_type_meta(document, source)
                for item in flatten_lists(document):
                    try:
                        with hinting(session, source, item):
                            _check_types(item, source)
                    except CommandError as error:
                        _collect_or_raise(error, errors)
                        continue
                    if not selector or matches_selector(selector, item):
                        yield source, item
        except YamlError as error:
            _add_hints(session, source, None, error)
            _collect_or_raise(CommandError(f"error parsing {source}: {_kubectl_message(error, session)}"), errors)
        except CommandError as error:
            if not is_compose_file(document):
                _add_hints(session, source, document, error)
            _collect_or_raise(error, errors)


@contextmanager
def hinting(session: Session, source: str, document: Any) -> Iterator[None]:
    """If the block fails for an object from a file, add hints that locate the mistake. They print after the error."""
    try:
        yield
    except (ApiError, CommandError) as error:
        _add_hints(session, source, document, error)
        raise


def _add_hints(session: Session, source: str, document: Any, error: Exception) -> None:
    if not session.is_kubectl:
        add_hints(session, source, document, error)


def _compose_error(source: str) -> CommandError:
    file = shlex.quote(source) if is_file(Path(source)) else "FILE"
    command = "knarr compose up" if source == "compose.yaml" else f"knarr compose -f {file} up"
    hint = f"run it with `{command}`; `knarr compose convert` prints its manifests"
    return CommandError(f"{source} is a Docker Compose file, not a Kubernetes manifest\nhint: {hint}")


def matches_selector(selector: str, item: Object) -> bool:
    """Whether the object's labels match the selector. Raises CommandError."""
    try:
        return selector_matches(selector, (item.get("metadata") or {}).get("labels"))
    except ValueError as error:
        raise CommandError(f'the provided selector "{selector}" is not valid: {error}') from None


def _kubectl_message(error: YamlError, session: Session) -> str:
    """Reword the most common YAML errors to match kubectl's parser."""
    text = str(error)
    for bracket, end in ("[]", "{}"):
        text = text.replace(f"unclosed bracket '{bracket}'", f"did not find expected ',' or '{end}'")
    if session.is_kubectl:  # When called as `kubectl`, drop knarr's addition that names the character.
        text = re.sub(f"{BAD_CHARACTER}.*", BAD_CHARACTER, text)
    return f"error converting YAML to JSON: {text}"


def _collect_or_raise(error: CommandError, errors: list[Exception] | None) -> None:
    if errors is None:
        raise error from None
    errors.append(error)


def _check_type_meta(document: Object, source: str) -> None:
    """Check that the document has apiVersion and kind. The server validates everything else."""
    if isinstance(document, dict):
        problems = [f"{name} not set" for name in ("apiVersion", "kind") if document.get(name) is None]
    else:
        problems = ["invalid object to validate"]
    if problems:
        hint = "if you choose to ignore these errors, turn validation off with --validate=false"
        raise CommandError(f'error validating "{source}": error validating data: {join_messages(problems)}; {hint}')


def _read_files(session: Session, name: str, recursive: bool) -> Iterator[tuple[str, bytes]]:
    if name == "-":
        yield "STDIN", session.read_file("-")
        return
    if name.startswith(("http://", "https://")):
        yield name, _download(name)
        return
    path = Path(name)
    found = [path] if exists(path) else sorted(Path().glob(name)) if any(char in name for char in "*?[") else []
    if not found:
        raise CommandError(f'the path "{name}" does not exist')
    for each in found:
        if is_dir(each):
            readable = manifest_files(each, recursive=recursive)
            if not readable:
                raise CommandError(f"error reading [{name}]: recognized file extensions are [{' '.join(SUFFIXES)}]")
            yield from ((str(file), session.read_file(str(file))) for file in readable)
        else:
            yield str(each), session.read_file(str(each))


def _download(url: str) -> bytes:
    try:
        with urlopen(url, timeout=30) as response:
            return read_stream(response, url, LARGE_FILE_BYTES_MAX)
    except URLError as error:
        raise CommandError(f'unable to read URL "{url}", {error.reason}') from None


def _resolve_item(session: Session, item: Object, source: str, *, local: bool) -> Item:
    if not item.get("kind"):
        encoded = json.dumps(item, separators=(",", ":"))
        raise CommandError(f"unable to decode \"{source}\": Object 'Kind' is missing in '{encoded}'")
    kind = session.kind_of(item, source)
    meta = item["metadata"] = item.get("metadata") or {}
    namespace = ""
    if kind.resource.namespaced and (meta.get("namespace") or not local):
        namespace = meta.get("namespace") or session.namespace
        if session.flags.namespace and namespace != session.flags.namespace:
            raise CommandError(
                f'the namespace from the provided object "{namespace}" does not match the namespace '
                f"\"{session.flags.namespace}\". You must pass '--namespace={namespace}' to perform this operation."
            )
        meta["namespace"] = namespace
    record_cause(session, item)
    return Item(Place(kind, namespace, meta.get("name") or ""), item, source)


def _check_types(item: Any, source: str) -> None:
    """Check the types of the fields that kubectl reads. In YAML, labels like `a: yes` and `b: 1` are not strings."""
    if not isinstance(item, dict):
        raise CommandError(f'unable to decode "{source}": the document is not an object')

    def check(value: Any, expected: type, field: str, go_type: str) -> None:
        if value is not None and not isinstance(value, expected):
            why = f"json: cannot unmarshal {_JSON_TYPES[type(value)]} into Go struct field {field} of type {go_type}"
            raise CommandError(f'unable to decode "{source}": {why}')

    for name in ("apiVersion", "kind"):
        check(item.get(name), str, f"TypeMeta.{name}", "string")
    check(item.get("metadata"), dict, "metadataOnlyObject.metadata", "v1.ObjectMeta")
    for name, value in sorted((item.get("metadata") or {}).items()):
        field = f"ObjectMeta.metadata.{name}"
        if name in ("generateName", "name", "namespace", "resourceVersion", "uid"):
            check(value, str, field, "string")
        elif name in ("annotations", "labels"):
            check(value, dict, field, "map[string]string")
            for text in (value or {}).values():
                check(text, str, field, "string")


# ---- from arguments or files ----


def find_targets(
    session: Session, line: Line, *, lists: bool = False, errors: list[Exception] | None = None
) -> Iterator[Place | Item]:
    """Yield the objects in the files of -f, or the places in the arguments. See `read_manifests` for `errors`."""
    if "filename" in line.flags and line.flags.filename:
        if line.words:
            why = "when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"
            raise CommandError(why)
        yield from read_manifests(session, line.flags, errors)
    else:
        yield from resolve_arguments(session, line, lists=lists)


def find_places(
    session: Session, line: Line, *, lists: bool = False, errors: list[Exception] | None = None
) -> Iterator[Place]:
    """Like `find_targets`, but yield only places. An object from a file is reduced to its place."""
    return (
        each.place if isinstance(each, Item) else each
        for each in find_targets(session, line, lists=lists, errors=errors)
    )


def for_each_object(session: Session, line: Line, work: Callable[[Item], None], *, lists: bool = False) -> int:
    """Fetch each object that the command line names, and call `work` with it. Continue after an error.
    Returns the number of objects, or raises all errors at the end."""
    errors: list[Exception] = []
    count = 0
    for place in find_places(session, line, lists=lists, errors=errors):
        with collect_errors(errors):
            for item in fetch_items(session, place, line.flags):
                count += 1
                with collect_errors(errors):
                    work(item)
    raise_all(errors)
    return count


def fetch_items(session: Session, place: Place, flags: Flags) -> list[Item]:
    """The current state of an object, or of all selected objects. Raises ApiError."""
    if place.name:
        subresource = flags.subresource if "subresource" in flags else ""
        return [Item(place, fetch_one(session, place, subresource))]
    return [
        _item_from_list(place.served, each, page)
        for page in list_pages(session, place, flags)
        for each in page["items"] or []
    ]


def fetch_one(
    session: Session, place: Place, subresource: str = "", query: Params | None = None, accept: str = JSON
) -> Object:
    """Fetch one object. If its namespace does not exist, the error says so. Raises ApiError."""
    try:
        item: Object = session.get(place.path(subresource), query, accept=accept)
    except NotFound:
        if place.namespace not in ("", "default"):
            try:
                session.get(NAMESPACES.path(name=place.namespace))
            except NotFound:
                raise
            except ApiError:  # the user may not be allowed to read the Namespace
                pass
        raise
    return item


def list_pages(session: Session, place: Place, flags: Flags, *, accept: str = JSON, **query: str) -> Iterator[Object]:
    """List the selected objects of a kind, in pages of --chunk-size. Raises ApiError."""
    query = selector_params(flags) | query
    query.setdefault("limit", str(flags.chunk_size or "") if "chunk-size" in flags else "")
    try:
        yield from read_pages(lambda params: session.get(place.path(), params, accept=accept), query)
    except (BadRequest, NotFound) as error:
        raise _explain_error(error, place, query) from None


def _explain_error(error: ApiError, place: Place, query: dict[str, str]) -> ApiError:
    resource = place.served.resource
    wanted = f'"{resource.group}/{resource.version}, Resource={resource.plural}"'
    text = f"Unable to list {wanted}"
    if query["labelSelector"] or query["fieldSelector"]:
        labels, fields = query["labelSelector"], query["fieldSelector"]
        text = f'Unable to find {wanted} that match label selector "{labels}", field selector "{fields}"'
    return type(error)(error.code, error.reason, f"{text}: {error.message}", error.details)


def selector_params(flags: Flags) -> dict[str, str]:
    """The query that selects objects of a list."""
    query = {"labelSelector": "selector", "fieldSelector": "field-selector"}
    return {name: getattr(flags, flag) if flag in flags else "" for name, flag in query.items()}


def _item_from_list(served: ServedResource, item: Object, found: Object) -> Item:
    meta = item["metadata"]
    return Item(Place(served, meta.get("namespace", ""), meta["name"]), with_type_meta(item, found))


def with_type_meta(item: Object, found: Object) -> Object:
    """Add apiVersion and kind, which the items of a list lack."""
    return {"apiVersion": found["apiVersion"], "kind": found["kind"].removesuffix("List")} | item
