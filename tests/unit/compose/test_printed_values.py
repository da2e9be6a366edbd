"""Goal: `compose convert` says where its output has the values of variables, and is otherwise silent."""

import pytest
from knarr.cli.compose.printed_values import warnings_of_values
from knarr.compose.reader import Project


def test_the_secrets_are_named():
    objects = [{"kind": kind, "metadata": {"name": kind.lower()}} for kind in ("Secret", "ConfigMap")]
    (warning,) = warnings_of_values(Project({"services": {}}, {}), objects)
    assert "(secret)" in warning


@pytest.mark.parametrize(
    ("written", "read", "warns"),
    [
        ({"labels": {"login": "${PASSWORD}"}}, {"labels": {"login": "pass"}}, True),
        ({"deploy": {"labels": ["login=${PASSWORD}"]}}, {"deploy": {"labels": {"login": "pass"}}}, True),
        ({"annotations": {"login": "$PASSWORD"}}, {"annotations": {"login": "pass"}}, True),
        ({"labels": ["price=5$"]}, {"labels": {"price": "5$"}}, False),
        ({"labels": {"team": "shop"}, "image": "${IMAGE}"}, {"labels": {"team": "shop"}, "image": "web"}, False),
    ],
)
def test_a_variable_in_a_label_is_reported(written, read, warns):
    project = Project({"services": {"web": read}}, {"services": {"web": written}})
    assert [each.partition(":")[0] for each in warnings_of_values(project, [])] == ["services.web"] * warns
