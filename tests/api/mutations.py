"""Changes every field of valid pods, Services, nodes and volumes to odd values, and notes how a server responds.

usage: python -m tools peer --no-controllers python -m tests.api.mutations

That records kube-apiserver's responses in validation/responses.json.gz, and test_validation.py expects the same from
knarr. The examples are in validation/KIND.yaml: a `base` object, and for each verb (`create`, `update`, or a
subresource) overlays by name. Only an overlay's fields are changed; what it has under `fixed` is not. `{try: [A, B]}`
stands for the value A, and adds B to the values that are tried there. `LONG` is a name of 250 letters.
"""

import gzip
import json
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from tests.api.schemas import fields_of, item_of
from tests.support.targets import Answer, Target, given

EXAMPLES = Path(__file__).parent / "validation"
RESPONSES = EXAMPLES / "responses.json.gz"
KINDS = sorted(path.stem for path in EXAMPLES.glob("*.yaml"))
NAMESPACE = "mutations"

Object = dict[str, Any]
Place = tuple[str | int, ...]
REMOVE = "<removed>"

#: For each shape: a value that is probably valid, then the odd ones.
VALUES: dict[str, list[Any]] = {
    "string": ["other", "", "Bad value!"],
    "int32": [7, -1, 0, 2**31 - 1],
    "int64": [7, -1, 0, 2**33],
    "bool": [True, False],
    "Quantity": ["3", "-1", "0", "0.5"],
    "IntOrString": [7, 0, 65536, "", "other", "Bad value!"],
    "Time": ["2020-01-01T00:00:00Z"],
}
#: More strings, by the field's name.
STRINGS = {
    "[Nn]ame$|[Nn]amespace$|[Kk]ey$|^driver$|^subdomain$": ["x" * 64],
    "[Pp]ath(Expr)?$|^directory$|^localhostProfile$": ["/a", "a/../b", "..a"],
    "^ip$|IPs?$|^nameservers$": ["192.000.2.1", "2001:DB8::1", "127.0.0.1"],
}
VOLATILE = re.compile(r"metadata\.(uid|creationTimestamp|resourceVersion|managedFields.*)|status\..*TransitionTime")
ALLOCATED = re.compile(r"spec\.(clusterIP|clusterIPs\.0|healthCheckNodePort|ports\.\d+\.nodePort)")


def plain(overlay: Any) -> Any:
    if isinstance(overlay, dict):
        return plain(overlay["try"][0]) if "try" in overlay else {key: plain(each) for key, each in overlay.items()}
    return [plain(each) for each in overlay] if isinstance(overlay, list) else overlay


def merged(base: Any, overlay: Any) -> Any:
    """Lists are merged by position."""
    if isinstance(base, dict) and isinstance(overlay, dict):
        return base | {key: merged(base.get(key), each) for key, each in overlay.items()}
    if isinstance(base, list) and isinstance(overlay, list):
        shared = [merged(*pair) for pair in zip(base, overlay, strict=False)]
        return shared + base[len(shared) :] + overlay[len(shared) :]
    return overlay


def changed(value: Any, place: Place, new: Any) -> Any:
    if not place:
        return new
    step, rest = place[0], place[1:]
    copy = value.copy()
    if rest or new != REMOVE:
        copy[step] = changed(value[step], rest, new) if rest else new
    elif isinstance(copy, list) or step in copy:
        del copy[step]
    return copy


def values_of(shape: str, field: str) -> list[Any]:
    if shape.startswith("[]"):
        return [[each] for each in values_of(item_of(shape), field)[:3]]
    if shape.startswith("{}"):
        return [{key: values_of(item_of(shape), "")[0]} for key in ("other", "Bad key!")]
    more = [each for name, values in STRINGS.items() if shape == "string" and re.search(name, field) for each in values]
    return VALUES.get(shape, [{}]) + more


def mutations(
    overlay: Any, shape: str, seen: set[tuple[str, str]], few: bool, place: Place = ()
) -> Iterator[tuple[Place, Any]]:
    """Places with new values. seen: the fields that were tried, so that an absent one is added only once. few: no odd
    values."""
    field = next((step for step in reversed(place) if isinstance(step, str)), "")
    if isinstance(overlay, dict) and "try" in overlay:
        overlay, *more = overlay["try"]
        yield from ((place, each) for each in more)
    if len(place) > 1 or (place and not isinstance(overlay, dict)):
        yield place, REMOVE
    if isinstance(overlay, list):
        if overlay:
            yield place, plain([*overlay, overlay[0]])
        for index, each in enumerate(overlay):
            yield from mutations(each, item_of(shape), seen, few, (*place, index))
    elif shape.startswith("{}"):
        yield from (((*place, key), each[key]) for each in values_of(shape, "") for key in each)
        for key, each in overlay.items():
            yield from mutations(each, item_of(shape), seen, few, (*place, key))
    elif isinstance(overlay, dict):
        for name, inner in fields_of(shape).items():
            first_time = (shape, name) not in seen
            seen.add((shape, name))
            if name in overlay:
                yield from mutations(overlay[name], inner, seen, few, (*place, name))
            elif first_time and place not in ((), ("metadata",)):
                yield from (((*place, name), each) for each in values_of(inner, name)[: 1 if few else None])
    else:
        yield from [(place, each) for each in values_of(shape, field) if each != overlay][: 1 if few else None]


def flat(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict | list) and value:
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            yield from flat(each, f"{path}.{key}" if path else str(key))
    elif not VOLATILE.fullmatch(path):
        yield path, value


def outcome(response: Answer, sent: Object, stored: Object | None = None) -> list[str]:
    """The errors; or the warnings, and how the response differs from the request."""
    body = response.json()
    allocated = {str(each): f"<{path}>" for path, each in flat(stored or {}) if ALLOCATED.fullmatch(path)}
    if response.code >= 300:
        causes = body.get("details", {}).get("causes") or [{"field": response.code, "message": body["message"]}]
        causes = [
            {"field": each["reason"], "message": body["message"]} if each.keys() == {"reason"} else each
            for each in causes
        ]
        # Kubernetes prints Go's structs, as values and as differences on further lines.
        lines = [re.sub(r"value: \[?\{.*\}\]?", "value: OBJECT", each["message"].split("\n")[0]) for each in causes]
        lines = [f"error {cause.get('field')}: {line}" for cause, line in zip(causes, lines, strict=True)]
        return sorted({re.sub(r"[\d.]{5,}", lambda found: allocated.get(found[0], found[0]), line) for line in lines})
    before, after = dict(flat(sent)), dict(flat(body))
    lines = [f"warning {line[7:-1]}" for line in response.warnings]
    lines += [f"removed {path}" for path, each in before.items() if path not in after and each not in ({}, [])]
    for path, each in after.items():
        if before.get(path, REMOVE) != each:
            drawn = ALLOCATED.fullmatch(path) and each != "None" and each not in before.values()
            lines.append(f"set {path}={allocated.get(str(each), '<allocated>') if drawn else json.dumps(each)}")
    return sorted(re.sub("kube-api-access-.{5}", "kube-api-access-*", line) for line in lines)


class Trial:
    """The requests for one kind. All but those that store an example are dry runs."""

    def __init__(self, target: Target, kind: str) -> None:
        self.target, self.kind = target, kind
        self.examples = yaml.load((EXAMPLES / f"{kind}.yaml").read_text().replace("LONG", "x" * 250), yaml.CSafeLoader)
        self.path = self.examples["path"].format(namespace=NAMESPACE)

    def run(self) -> dict[str, list[str]]:
        results: dict[str, list[str]] = {}
        for verb in (key for key in self.examples if key not in ("path", "base", "shared")):
            seen: set[tuple[str, str]] = set()
            for name, overlay in self.examples[verb].items():
                overlay = dict(overlay)
                fixed = merged(self.examples["base"], overlay.pop("fixed", {}))
                run = {"create": self._create, "update": self._update, "replace": self._replace}.get(verb)
                cases = run(fixed, overlay, seen) if run else self._subresource(verb, fixed, overlay, seen)
                results |= {f"{verb} {name}: {case}": lines for case, lines in cases}
        return results

    def _mutants(self, valid: Object, overlay: Object, seen: set[Any], few: bool) -> Iterator[tuple[str, Object]]:
        yield "unchanged", valid
        for place, value in mutations(overlay, self.kind, seen, few):
            shown = json.dumps(value)
            shown = shown if len(shown) < 90 else f"{shown[:40]}...{shown[-30:]} ({len(shown)})"
            yield f"{'.'.join(map(str, place))}={shown}", changed(valid, place, value)

    def _send(self, method: str, path: str, body: Object, stored: Object | None = None) -> list[str]:
        return outcome(self.target.http(method, f"{self.path}{path}?dryRun=All", body), body, stored)

    def _store(self, valid: Object) -> Object:
        stored = self.target.post(self.path, valid)
        if "status" in valid:
            stored = self._write("status", merged(stored, {"status": valid["status"]}))
        stored["metadata"].pop("managedFields", None)
        return stored

    def _write(self, subresource: str, body: Object) -> Object:
        response = self.target.http("PUT", f"{self.path}/example/{subresource}", body)
        assert response.code == 200, response.body
        return merged(response.json(), {"metadata": {"managedFields": None}})

    def _remove(self) -> None:
        self.target.http("DELETE", f"{self.path}/example?gracePeriodSeconds=0")
        patch = {"Content-Type": "application/merge-patch+json"}
        self.target.http("PATCH", f"{self.path}/example", {"metadata": {"finalizers": None}}, headers=patch)

    def _create(self, fixed: Object, overlay: Object, seen: set[Any]) -> Iterator[tuple[str, list[str]]]:
        for case, mutant in self._mutants(merged(fixed, plain(overlay)), overlay, seen, False):
            yield case, self._send("POST", "", mutant)

    def _update(self, fixed: Object, overlay: Object, seen: set[Any]) -> Iterator[tuple[str, list[str]]]:
        stored = self._store(merged(fixed, plain(overlay)))
        for case, mutant in self._mutants(merged(plain(overlay), stored), overlay, seen, True):
            yield case, self._send("PUT", "/example", mutant, stored)
        self._remove()

    def _replace(self, fixed: Object, overlay: Object, _: set[Any]) -> Iterator[tuple[str, list[str]]]:
        """Each example is written over this one: as it is, and merged into what is stored."""
        stored = self._store(merged(fixed, overlay))
        for name, other in self.examples["replace"].items():
            yield f"by {name}", self._send("PUT", "/example", merged(fixed, other), stored)
            yield f"merged with {name}", self._send("PUT", "/example", merged(stored, other), stored)
        self._remove()

    def _subresource(
        self, name: str, fixed: Object, overlay: Object, seen: set[Any]
    ) -> Iterator[tuple[str, list[str]]]:
        """The overlay is first new, then stored."""
        stored = self._store(fixed)
        valid = merged(stored, plain(overlay))
        for case, mutant in self._mutants(valid, overlay, seen, False):
            yield case, self._send("PUT", f"/example/{name}", mutant, stored)
        stored = self._write(name, valid)
        for case, mutant in self._mutants(merged(plain(overlay), stored), overlay, seen, True):
            yield f"then {case}", self._send("PUT", f"/example/{name}", mutant, stored)
        self._remove()


def prepare(target: Target) -> None:
    """Create what the examples refer to."""
    target.post("/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    for name in ("default", "other"):
        target.post(f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts", {"metadata": {"name": name}})
    growing = {"metadata": {"name": "growing"}, "provisioner": "example.com/disk", "allowVolumeExpansion": True}
    target.post("/apis/storage.k8s.io/v1/storageclasses", growing)
    for system in ("linux", "windows"):
        metadata = {"name": system, "labels": {"kubernetes.io/os": system}}
        target.post("/api/v1/nodes", {"metadata": metadata, "status": {"capacity": {"cpu": "2", "memory": "1Gi"}}})


def recorded() -> dict[str, dict[str, list[str]]]:
    return dict(json.loads(gzip.decompress(RESPONSES.read_bytes())))


def main(kinds: list[str]) -> None:
    responses = recorded() if kinds else {}
    with tempfile.TemporaryDirectory() as directory:
        target = given(Path(directory))
        assert target, "TARGET_KUBECONFIG must name a Kubernetes cluster"
        prepare(target)
        responses |= {kind: Trial(target, kind).run() for kind in kinds or KINDS}
    RESPONSES.write_bytes(gzip.compress(json.dumps(responses, indent=0).encode(), mtime=0))
    print({kind: len(cases) for kind, cases in responses.items()})


if __name__ == "__main__":
    main(sys.argv[1:])
