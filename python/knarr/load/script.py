"""The interface for scenarios in Python. For example:

    nodes = 20

    async def steps(load: Load) -> None:
        await load.step("create", object=DEPLOYMENT, count=10)
        await load.step("wait", of="web")
        print(await load.client.get("pods", namespace=load.namespaces[0]))

docs/reference/load-scenarios.md describes the steps.
"""

from typing import Any

from knarr._arguments import check_mapping
from knarr.client.protocol import Object
from knarr.load.placement import with_run_label
from knarr.load.scenario import StepParser
from knarr.load.steps import StepRunner
from knarr.sdk.client import Client


class Load:
    """A running load test."""

    def __init__(self, steps: StepRunner, reader: StepParser, client: Client) -> None:
        self.client = client  # for anything that no step does; its requests are not measured
        self.namespaces = steps.namespaces  # removed with their contents when the run ends
        self._steps = steps
        self._reader = reader

    async def step(self, word: str, steps: list[Any] | None = None, /, **fields: Any) -> None:
        """Run a step, as in a YAML scenario. steps: for `together`. Raises Refusal for invalid fields."""
        if steps is not None and fields:
            raise TypeError(f"step {word!r} takes either a list of steps or fields, but got both: {', '.join(fields)}")
        await self._steps.run_step(self._reader.step({word: fields if steps is None else steps}, "the script"))

    def own(self, item: Object) -> Object:
        """Return the object with the run's label added.

        The run removes a labeled object at the end, and the object's pods go to the run's nodes.
        """
        check_mapping("item", item)
        if "items" in item and str(item.get("kind")).endswith("List"):
            raise TypeError("item must be one object, not a List: call `own` for each of its items")
        return with_run_label(item, self._steps.run, hollow=self._steps.hollow)
