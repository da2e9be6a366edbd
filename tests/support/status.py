"""What `knarr status` finds, computed in the test's process."""

from knarr.cli.verbs.status import format_status
from knarr.status import host_status
from knarr.status.sources import Scope
from knarr.status.survey import Survey
from knarr.status.verdict import judge


def status_document(config):
    return host_status.describe(Survey(config))


def status_text(config):
    survey = Survey(config)
    return format_status(survey, host_status.describe(survey), judge(survey, Scope.STATUS))


def status_error(config):
    """The command's Refusal, or None."""
    return host_status.problem(judge(Survey(config), Scope.STATUS))


def first_finding(findings):
    return next(iter(findings), None)
