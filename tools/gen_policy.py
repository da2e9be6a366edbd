"""Generates Kubernetes' part of python/knarr/apiserver/bootstrap/policy.txt: its bootstrap roles and bindings, as they
are with the default feature gates."""

import sys
from collections.abc import Iterator

import yaml
from knarr.kits.objects import Object

from tools.committed import ROOT, write_or_compare
from tools.gen_schema.sources import SourceError, fetch

FILE = ROOT / "python" / "knarr" / "apiserver" / "bootstrap" / "policy.txt"
PACKAGE = "k8s.io/kubernetes/plugin/pkg/auth/authorizer/rbac/bootstrappolicy/testdata"
MARKER = "# `python -m tools generate policy` writes the lines above. Those below are knarr's own.\n"


def qualified_name(named: Object) -> str:
    return f"{named.get('namespace', '')}/{named['name']}".lstrip("/")


def label_words(labels: dict[str, str]) -> list[str]:
    return [f"{key}={value}" for key, value in labels.items() if key != "kubernetes.io/bootstrapping"]


def role_lines(role: Object) -> Iterator[str]:
    words = ["role", qualified_name(role["metadata"]), *label_words(role["metadata"]["labels"])]
    if aggregation := role.get("aggregationRule"):
        (selector,) = aggregation["clusterRoleSelectors"]
        words += ["<-", *label_words(selector["matchLabels"])]
    yield " ".join(words)
    for rule in role["rules"] or ():
        lists = (rule.get(key) for key in ("verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"))
        yield "  " + " ".join(",".join(word or "core" for word in each) for each in lists if each)


def binding_lines(binding: Object) -> Iterator[str]:
    references = (f"{one['kind']}:{qualified_name(one)}" for one in (binding["roleRef"], *binding.get("subjects", ())))
    yield " ".join(["bind", qualified_name(binding["metadata"]), *references])


def run(check: bool) -> int:
    """Write the file, or compare it. Returns the exit code."""
    try:
        folder = fetch().folder(PACKAGE)
    except SourceError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    text = ""
    for suffix, to_lines in (("roles", role_lines), ("role-bindings", binding_lines)):
        files = (folder / f"{scope}-{suffix}.yaml" for scope in ("cluster", "controller", "namespace"))
        items = [item for file in files for item in yaml.safe_load(file.read_text())["items"]]
        items.sort(key=lambda item: (item["metadata"].get("namespace", ""), item["metadata"]["name"]))
        text += "".join(f"{line}\n" for item in items for line in to_lines(item))
    _, own = FILE.read_text().split(MARKER)
    return write_or_compare(FILE, text + MARKER + own, "policy", check)
