"""Goal: other people's Compose files convert, and Kubernetes accepts the result. Method: each project below
COMPOSE_FILES is converted, and its objects are sent to a real kube-apiserver as a dry run."""

import os
import sys
from pathlib import Path

import pytest
from knarr.client import HttpClient, load_kubeconfig
from knarr.client.errors import ApiError
from knarr.client.wire import Blocking
from knarr.cluster.refusal import Refusal
from knarr.codec import yaml_load_all
from knarr.compose.convert import convert, manifests
from knarr.compose.names import reference_to
from knarr.compose.reader import DEFAULT_FILES, Selection, read_project
from knarr.compose.service import Target
from knarr.compose.stored import Stored

from tests.support.compose import search_path
from tests.support.peer import run_against


def check_all(directory: Path) -> int:
    client = HttpClient(load_kubeconfig(Path(os.environ["KUBECONFIG"])), wire=Blocking())
    stored = Stored(client, "default", {})
    files = sorted(path for name in DEFAULT_FILES for path in directory.rglob(name))
    refused = []
    rejected = []
    for file in files:
        try:
            text = manifests(convert(read_project(Selection([str(file)])), Target()))
        except Refusal as refusal:
            refused.append(f"{file.parent.name}: {' | '.join(refusal.message.splitlines())}")
            continue
        for item in yaml_load_all(text):
            try:
                stored.create(item, dry_run=True)
            except ApiError as error:
                rejected.append(f"{file.parent.name}: Kubernetes rejects {reference_to(item)}: {error.message}")
    print(*refused, *rejected, f"{len(files) - len(refused)} of {len(files)} convert", sep="\n")
    return 1 if rejected or len(refused) > len(files) / 10 else 0


@pytest.mark.skipif("COMPOSE_FILES" not in os.environ, reason="COMPOSE_FILES names no directory of projects")
def test_nine_in_ten_projects_convert_and_kubernetes_accepts_each(monkeypatch):
    monkeypatch.setenv("PATH", search_path())
    assert run_against([sys.executable, "-m", "tests.manual.compose.test_collections"], controllers=False) == 0


if __name__ == "__main__":
    sys.exit(check_all(Path(os.environ["COMPOSE_FILES"])))
