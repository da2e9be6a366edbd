"""Goal: the Kubernetes release is written once. Method: the code is searched for it and for the releases before it."""

import re

from knarr.kits.api_level import KUBERNETES, MINOR

from tests.tidy.test_leftovers import ROOT, texts

ALLOWED = {
    "python/knarr/kits/api_level.py": "the one place",
    "tests/clients/test_old_kubectl.py": "an earlier kubectl",
    "tests/programs/get.sh": "programs that need not be compiled",
}


def test_no_other_code_names_the_release() -> None:
    minors = "|".join(str(MINOR - back) for back in range(4))
    version = re.compile(rf"(?<![\d.:])(1|v0)\.({minors})\b")
    code = ((name, text) for name, text in texts() if name.endswith((".py", ".rs", ".sh", ".yml")))
    assert [name for name, text in code if name not in ALLOWED and version.search(text)] == []


def test_the_recorder_of_cel_uses_the_release() -> None:
    modules = (ROOT / "rust/knarr-cel/testdata/record/go.mod").read_text()
    assert f"k8s.io/apiserver v0.{KUBERNETES.partition('.')[2]}\n" in modules
