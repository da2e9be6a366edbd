"""Goal: `knarr edit` changes only what the user has changed. Method: sed as the editor."""

import pytest
from knarr.kubectl import main

from tests.support.targets import Target


@pytest.mark.parametrize("output", ["yaml", "kyaml"])
def test_a_script_keeps_its_comments_when_the_editor_reopens(target: Target, monkeypatch, output: str) -> None:
    namespace = target.namespace(f"editor-{output}")
    path, script = f"/api/v1/namespaces/{namespace}/configmaps", "#!/bin/sh\n# a comment\ntrue\n"
    target.post(path, {"metadata": {"name": "a"}, "data": {"first": script}})
    # The first run writes an invalid key, and the second corrects it.
    monkeypatch.setenv("KUBE_EDITOR", "sed -i s/in+valid/second/;s/first/in+valid/")
    try:
        flags = [f"--kubeconfig={target.kubeconfig}", "-n", namespace, "-o", output]
        assert main(["edit", "configmap/a", *flags], "knarr") == 0
        assert target.get(f"{path}/a")["data"] == {"second": script}
    finally:
        target.drop(namespace)
