"""The errors of a plan."""


class PlanError(Exception):
    """No plan can be made, for example because the cluster is too large."""


class CommandStuck(Exception):
    """The planned command waits for something that never happens.

    The message names what it waits for, and may be empty.
    """


class NamespaceNotCopied(Exception):
    """The command uses a namespace that was not listed, so the plan must start again with it."""

    def __init__(self, namespace: str) -> None:
        super().__init__(namespace)
        self.namespace = namespace
