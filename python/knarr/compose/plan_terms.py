"""Rewords the plan of `compose up` in the terms of a Compose file: services, volumes and keys. Pure."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from knarr.compose.changed_keys import changed_keys
from knarr.compose.removal import CLAIM
from knarr.compose.stored import DATA, WORKLOADS, service_of
from knarr.diagnosis.data_table import runs_pods
from knarr.kits.objects import Object, name_of
from knarr.planning.report import Harm, ObjectChange, PlanReport, Unknown, WorkloadChange
from knarr.releasing.problems import not_read


@dataclass(slots=True)
class ProjectChange:
    """A project's workloads and routes, before and after `up`."""

    namespace: str
    # The services' names in the file, by the names of their workloads.
    titles: Mapping[str, str] = field(default_factory=dict)
    before: Sequence[Object] = ()
    after: Sequence[Object] = ()
    hidden_data: Sequence[tuple[Object, str]] = ()  # objects that would hide existing data, each with its warning
    unread: Sequence[str] = ()  # a clause about each of the checks of `up` that could not be made

    def complete(self, report: PlanReport) -> PlanReport:
        """Add the findings that only `up` finds to the report, and drop duplicates, so that each cause has one harm."""
        found = list(report.harms)
        harms = [*self._without_name_services(found), *self._further_hidden_data(found)]
        return replace(report, harms=tuple(sorted(harms)), unknowns=(*report.unknowns, *map(not_read, self.unread)))

    def _further_hidden_data(self, harms: Sequence[Harm]) -> Iterator[Harm]:
        """The `data-hidden` harms that `up` finds and the plan does not.

        Unlike the plan, `up` knows the paths of services that do not run, and the volumes that are left after `down`.
        """
        known = {(each.kind, each.namespace, each.name) for each in harms if each.type == "data-hidden"}
        for item, text in self.hidden_data:
            kind, name = item["kind"], name_of(item)
            if (kind, self.namespace, name) not in known:
                yield Harm(
                    type="data-hidden", impact="data", kind=kind, namespace=self.namespace, name=name, message=text
                )

    def _without_name_services(self, harms: Sequence[Harm]) -> list[Harm]:
        """Leave out the harms of the Services that only give a workload its name.

        Such a Service is down whenever its workload is, so the workload's harm covers both.
        """
        names = {
            name_of(each): service_of(each)
            for each in self.before
            if each["kind"] == "Service" and not each["spec"].get("ports")
        }
        own = [each for each in harms if each.namespace == self.namespace]
        down = {each.name for each in own if each.kind in WORKLOADS and each.type in ("downtime", "stopped")}
        down |= {name_of(each) for each in self.before if each["kind"] == "Job" and not runs_pods(each)}
        repeated = {each for each in own if each.kind == "Service" and names.get(each.name) in down}
        return [each for each in harms if each not in repeated]

    def reword(self, report: PlanReport) -> PlanReport:
        """Rename a report's objects in Compose's terms, for the text only.

        Programs get the objects' own kinds and names.
        """
        owners = {(each["kind"], name_of(each)): service_of(each) for each in (*self.before, *self.after)}

        def renamed[Record: (ObjectChange, WorkloadChange, Harm, Unknown)](record: Record) -> Record:
            if record.namespace == self.namespace and record.kind == CLAIM:
                return replace(record, kind="volume", namespace="")
            if record.namespace == self.namespace and (service := owners.get((record.kind, record.name))):
                return replace(record, kind="service", namespace="", name=self.titles.get(service, service))
            return record

        def as_service(mention: re.Match[str]) -> str:
            service = owners.get((mention[1], mention[2]))
            return f"service {self.titles.get(service, service)}" if service else mention[0]

        def reworded[Finding: (Harm, Unknown)](finding: Finding) -> Finding:
            mentions = rf"\b(Deployment|Job) (?:{re.escape(self.namespace)}/)?([-a-z0-9]++)(?!/)"
            message = re.sub(mentions, as_service, finding.message)
            is_own = finding.kind == "Service" and finding.namespace == self.namespace
            # The Service object is deleted but the Compose service stays, so say that it only loses a name.
            if is_own and owners.get(("Service", finding.name)) in self.titles:
                message = message.replace("it is deleted, with its name", f"it loses the name {finding.name}")
            return replace(renamed(finding), message=message)

        written = {owners.get((each.kind, each.name), "") for each in report.objects} - {""}
        services = [self._change_of(each) for each in sorted(written)]
        others = [each for each in map(renamed, report.objects) if each.kind != "service"]
        if services:  # Omit Secrets, ConfigMaps and NetworkPolicies, because they follow from the services' keys.
            others = [each for each in others if each.kind not in (*DATA, "NetworkPolicy")]
        return replace(
            report,
            objects=(*services, *others),
            workloads=tuple(map(renamed, report.workloads)),
            harms=tuple(dict.fromkeys(map(reworded, report.harms))),
            unknowns=tuple(dict.fromkeys(map(reworded, report.unknowns))),
        )

    def _change_of(self, service: str) -> ObjectChange:
        before = [each for each in self.before if service_of(each) == service]
        after = [each for each in self.after if service_of(each) == service]
        action = "delete" if service not in self.titles else "update" if before else "create"
        keys = changed_keys(before, after) if action == "update" and after else []
        if action == "update" and not keys and any(each["kind"] == "Job" for each in after):
            keys = ["runs again"]
        name = self.titles.get(service, service)
        fields = (", ".join(keys),) if keys else ()
        return ObjectChange(kind="service", namespace="", name=name, action=action, fields=fields)
