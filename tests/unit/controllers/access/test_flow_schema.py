"""FlowSchemas say whether their level is there, as it comes and goes."""

from knarr.client.resources import FLOW_SCHEMAS, PRIORITY_LEVEL_CONFIGURATIONS
from knarr.controllers.access import flow_schema

from tests.unit.controllers.support import World


def test_a_schema_says_whether_its_level_is_there() -> None:
    w = World(flow_schema.CONTROLLER)
    w.put(FLOW_SCHEMAS, {"metadata": {"name": "s"}, "spec": {"priorityLevelConfiguration": {"name": "slow"}}})

    def dangling() -> str:
        w.settle()
        (schema,) = w.of(FLOW_SCHEMAS)
        (said,) = schema["status"]["conditions"]
        return f"{said['status']} {said['reason']}"

    assert dangling() == "True NotFound"
    w.put(PRIORITY_LEVEL_CONFIGURATIONS, {"metadata": {"name": "slow"}})
    assert dangling() == "False Found"
    w.remove(PRIORITY_LEVEL_CONFIGURATIONS, "", "slow")
    assert dangling() == "True NotFound"
