"""A pytest plugin that points other projects' tests at the cluster of KUBECONFIG. It runs in their environment."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
lazy from kubernetes import client, config


class ExistingCluster:
    """Stands in for pytest-kind's cluster, which kr8s creates."""

    def __init__(self, **_settings):
        self.kubeconfig_path, self.kubectl_path = Path(os.environ["KUBECONFIG"]), os.environ["KUBECTL"]
        self.create = self.delete = lambda: None

    def kubectl(self, *arguments):
        return subprocess.check_output([self.kubectl_path, "--kubeconfig", self.kubeconfig_path, *arguments], text=True)


def _configuration():
    config.load_kube_config(client_configuration=(configuration := client.Configuration()))
    return configuration


def _async_configuration():
    from kubernetes.aio import client, config

    asyncio.run(config.load_kube_config(client_configuration=(configuration := client.Configuration())))
    return configuration


def pytest_addoption(parser):
    parser.addoption("--keep-cluster", action="store_true")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests():
    sys.modules["pytest_kind"] = sys.modules["pytest_kind.cluster"] = SimpleNamespace(KindCluster=ExistingCluster)
    # The source package of the official client lacks these two modules.
    sys.modules["kubernetes.e2e_test"] = SimpleNamespace(base=SimpleNamespace(get_e2e_configuration=_configuration))
    sys.modules["kubernetes.aio.e2e_test"] = SimpleNamespace(
        base=SimpleNamespace(get_e2e_configuration=_async_configuration)
    )
