"""Sends every case to a real kube-apiserver and records its responses for the Rust tests, which expect the same from
knarr.

usage: python -m tools peer --no-controllers python -m tests.peers.differential.record {server} {cert} {key} > FILE

FILE is rust/knarr-kinds/testdata/verdicts.json. The server needs no controllers; the script creates namespace
`default` and its ServiceAccount if they are missing.
"""

import json
import re
import ssl
import sys
import urllib.error
import urllib.request
from typing import Any

from tests.peers.differential.batch import UID
from tests.peers.differential.cases import cases, statuses, updates
from tests.peers.differential.objects import Object, change


class Peer:
    """A kube-apiserver, spoken to as its administrator."""

    def __init__(self, url: str, cert: str, key: str) -> None:
        self.url = url
        self.context = ssl.create_default_context()
        self.context.check_hostname = False
        self.context.verify_mode = ssl.CERT_NONE
        self.context.load_cert_chain(cert, key)

    def call(
        self, method: str, path: str, body: Object | None = None, form: str = "application/json"
    ) -> tuple[int, Object, list[str]]:
        """(code, answer, warnings)."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": form}, method=method)
        try:
            with urllib.request.urlopen(request, context=self.context) as answer:
                return answer.status, json.load(answer), warnings(answer.headers.get_all("Warning"))
        except urllib.error.HTTPError as error:
            return error.code, json.load(error), []

    def remove(self, one: str) -> None:
        """Delete an object. No controller runs there that would take off its finalizers."""
        self.call("DELETE", one + "?gracePeriodSeconds=0&propagationPolicy=Background")
        self.call("PATCH", one, {"metadata": {"finalizers": None}}, "application/merge-patch+json")


def warnings(headers: list[str] | None) -> list[str]:
    """The texts of `299 - "text"`."""
    return [re.sub(r"\\(.)", r"\1", header.removeprefix('299 - "').removesuffix('"')) for header in headers or ()]


def plural_of(kind: str) -> str:
    if kind == "endpoints":
        return kind
    if kind.endswith("y"):
        return kind[:-1] + "ies"
    return kind + ("es" if kind.endswith("s") else "s")


def path(obj: Object) -> str:
    version, kind = obj["apiVersion"], obj["kind"]
    plural = plural_of(kind.lower())
    base = f"/api/{version}" if "/" not in version else f"/apis/{version}"
    namespace = obj["metadata"].get("namespace")
    return f"{base}/namespaces/{namespace}/{plural}" if namespace else f"{base}/{plural}"


def verdict(code: int, answer: Object, warned: list[str]) -> Any:
    if code in (200, 201):
        for field in ("uid", "creationTimestamp", "managedFields", "resourceVersion"):
            answer["metadata"].pop(field, None)
        # A volume's binder writes it here, with the first phase that it gives.
        (answer.get("status") or {}).pop("lastPhaseTransitionTime", None)
        return {"object": answer} | ({"warnings": warned} if warned else {})
    details = answer.get("details", {})
    if "causes" in details:
        return {"causes": [[c.get("reason", ""), c.get("field", ""), c.get("message", "")] for c in details["causes"]]}
    return {"code": code, "message": answer["message"]}


def main() -> None:
    peer = Peer(*sys.argv[1:4])
    peer.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    out: dict[str, list[Any]] = {"create": [], "update": [], "status": []}
    for name, obj in cases():
        answered = peer.call("POST", path(obj) + "?dryRun=All&fieldValidation=Strict", obj)
        out["create"].append({"name": name, "given": obj, **verdict(*answered)})
    for name, old, places in updates():
        place = path(old)
        code, made, _ = peer.call("POST", place, old)
        if code != 201:
            print(f"{name}: {made['message']}", file=sys.stderr)
            continue
        made["metadata"].pop("managedFields", None)
        (made.get("status") or {}).pop("lastPhaseTransitionTime", None)
        one = f"{place}/{old['metadata']['name']}"
        new = change(made, **places)
        answered = peer.call("PUT", one + "?dryRun=All", new)
        peer.remove(one)
        out["update"].append({"name": name, "given": made, "new": new, **verdict(*answered)})
    for name, old, before, after in statuses():
        place = path(old)
        one = f"{place}/{old['metadata']['name']}"
        peer.call("POST", place, old)
        code, made, _ = peer.call("PATCH", f"{one}/status", {"status": before}, "application/merge-patch+json")
        if code != 200:
            print(f"{name}: {made['message']}", file=sys.stderr)
            continue
        made["metadata"].pop("managedFields", None)
        new = {**made, "status": after}
        answered = peer.call("PUT", f"{one}/status?dryRun=All", new)
        peer.remove(one)
        out["status"].append({"name": name, "given": made, "new": new, **verdict(*answered)})
    # A Job's labels and messages name its uid, which is another one each time.
    uid = "[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}"
    lines = (",\n".join(json.dumps(case) for case in some) for some in out.values())
    text = ",\n".join(f'"{name}": [\n{each}\n]' for name, each in zip(out, lines, strict=True))
    sys.stdout.write(re.sub(uid, UID, "{\n" + text + "\n}\n"))


if __name__ == "__main__":
    main()
