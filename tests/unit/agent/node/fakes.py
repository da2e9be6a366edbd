"""What the tests of the node's loops share."""

from types import SimpleNamespace

from knarr.agent.config import AgentConfig
from knarr.agent.runtime import Container, ContainerState


def config_in(directory, **settings):
    return AgentConfig(
        **{"kubeconfig": directory, "node_name": "n", "node_ip": "10.0.0.1", "data_dir": directory} | settings
    )


def container(name, state=ContainerState.RUNNING, **fields):
    return Container(name, "sandbox", name, 0, state, 0, **fields)


def worker(name, namespace="shop", spec=None, **fields):
    metadata = {"name": name, "namespace": namespace, "uid": f"uid-{name}"}
    pod = {"metadata": metadata, "spec": {"containers": [], **(spec or {})}}
    return SimpleNamespace(name=name, namespace=namespace, uid=metadata["uid"], pod=pod, **fields)


class Steps(list):
    """The names of what was done to the host, in order. `failures` has the errors of the next steps, by name."""

    def __init__(self):
        super().__init__()
        self.failures = {}

    def of(self, name, result=None):
        def step(*_, **__):
            self.append(name)
            if self.failures.get(name):
                raise self.failures[name].pop(0)
            return result

        return step

    def awaited(self, name, result=None):
        async def step(*_, **__):
            return self.of(name, result)()

        return step

    def take(self):
        taken = list(self)
        self.clear()
        return taken
