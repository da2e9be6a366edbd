"""Decides where each service of a project runs, and writes that into its objects."""

from dataclasses import dataclass, field
from typing import NamedTuple

from knarr.compose.component import Component
from knarr.compose.convert import Application
from knarr.compose.placement import templates
from knarr.compose.placement.choice import Chooser, allowed_hosts, check_bind_mounts, move_command
from knarr.compose.placement.constraints import add_spellings
from knarr.compose.placement.groups import Group, find_groups, is_on_localhost, local_ports, replicas_of
from knarr.compose.placement.survey import SELECTED_NODE, Survey, obstacle_on
from knarr.compose.stored import Stored
from knarr.kits.objects import Object, name_of


class Place(NamedTuple):
    """Where a service may run. Nodes are given by their names."""

    nodes: list[str] | None  # where a new pod can start now; None if the user may not list the nodes
    # The node that the service cannot leave, because of its group's data or its local port; empty if there is none.
    fixed_node: str
    obstacle: str  # why no new pod can start; empty if one can


@dataclass(slots=True)
class Placements:
    of: dict[str, Place] = field(default_factory=dict)  # by the services' titles
    warnings: list[str] = field(default_factory=list)
    _unbound: list[tuple[Object, str]] = field(default_factory=list)  # existing claims, each with its node
    _running: dict[str, Object] = field(default_factory=dict)  # by title: running templates whose placement may stay

    def record(self, stored: Stored) -> None:
        """Record the node on each existing claim that has no volume yet. Raises ApiError."""
        for claim, node in self._unbound:
            stored.patch(claim, {"metadata": {"annotations": {SELECTED_NODE: node}}})

    def earlier_form(self, component: Component) -> Component | None:
        """A copy of the component with the placement of its running workload; None if that is the same or cannot stay.

        A change of placement alone must not restart a service. So use this copy unless the service needs new
        containers anyway.
        """
        if (running := self._running.get(component.title)) is None:
            return None
        earlier = templates.with_placement_of(component, running)
        return None if earlier.workload == component.workload else earlier


def place(stored: Stored, application: Application) -> Placements:
    """Choose each service's nodes, and write the choice into the application's templates and new claims.

    Nothing in the cluster changes. Call this again after adding a claim to a service. Raises Refusal, ApiError.
    """
    return _Decision(Survey(stored, application.claims), application).make()


class _Decision:
    def __init__(self, survey: Survey, application: Application) -> None:
        self._survey = survey
        self._application = application
        self._this_host = application.this_host
        self._result = Placements()

    def make(self) -> Placements:
        survey = self._survey
        components = self._application.components
        everyone = [*components, *self._application.inactive]
        for each in components:
            check_bind_mounts(survey, each, self._this_host)
        for each in everyone:
            add_spellings(each.template["spec"], list(survey.nodes.values()))
        shared = frozenset(claim for each in everyone for claim in each.claims if survey.is_shared(claim))
        wholes = {each.title: group for group in find_groups(everyone, shared) for each in group.members}
        groups = find_groups(components, shared)
        chooser = Chooser(survey, self._this_host)
        fixed_hosts = [chooser.fixed_host(each) for each in groups]
        for group, fixed_host in zip(groups, fixed_hosts, strict=True):
            whole = wholes[group.members[0].title]
            host = fixed_host or self._recorded_host(group)
            if not host and (_has_port(group) or any(map(survey.is_local, group.claims))):
                host = chooser.choose(group, whole) if survey.nodes else self._this_host
            self._record(group, host)
            for member in group.members:
                self._place(member, group, whole, host)
        return self._result

    def _recorded_host(self, group: Group) -> str:
        """The node that a group's local ports are pinned to.

        A local port stays on its node while the node is down or cordoned, because its clients are there.
        """
        survey = self._survey
        for member in filter(local_ports, group.members):
            host = templates.pinned_host(survey.running_template(member))
            if host and all(host in allowed_hosts(survey, each) or not survey.nodes for each in group.members):
                return host
        return ""

    def _record(self, group: Group, host: str) -> None:
        survey = self._survey
        node = survey.name_of_host(host)
        new = {name_of(each): each for each in self._application.claims}
        # A volume is provisioned as soon as it has a node. So a claim that no pod needs yet gets no node.
        needed = {claim for each in group.members if replicas_of(each) for claim in each.claims}
        for name in sorted(filter(survey.is_local, group.claims & needed)):
            if survey.host_of(name) or host not in survey.nodes:
                continue
            if name in survey.claims:
                self._result._unbound.append((survey.claims[name], node))
            else:
                new[name]["metadata"].setdefault("annotations", {})[SELECTED_NODE] = node

    def _place(self, member: Component, group: Group, whole: Group, host: str) -> None:
        survey = self._survey
        local = sorted(filter(survey.is_local, group.claims))
        others = group.claims.difference(local)  # Single-node network volumes, and volumes of an unknown kind.
        has_bind = any(each.needs_this_machine for each in group.members)
        follows_own_volume = bool(set(member.claims).intersection(local))
        must_pin = member.needs_this_machine or (has_bind and not local)
        template = member.template
        templates.pin(template, host if must_pin or (_has_port(group) and not local) else "")
        templates.attract(template, self._label(whole) if others and not local else "")
        if local:
            templates.follow(template, [] if follows_own_volume else local[:1])
        # Pod affinity ignores finished pods, so it cannot keep a task with its group. The task's pod therefore lists
        # the group's other claims too.
        elif member.restarts.is_job and not member.restarts.serves:
            templates.follow(template, sorted(others.difference(member.claims)))
        running = survey.running_template(member)
        if running and self._still_works(running, member, group, whole, host, must_pin):
            self._result._running[member.title] = running
        self._result.of[member.title] = self._describe(member, host)
        self._warn_of_distant_ports(member, host, local)

    def _label(self, whole: Group) -> str:
        """The group label that the members already have.

        The label is kept so that adding a member does not change the other members' templates.
        """
        labels = {templates.group_label(self._survey.running_template(each)) for each in whole.members}
        return min(labels & whole.claims or whole.claims)

    def _still_works(
        self, running: Object, member: Component, group: Group, whole: Group, host: str, must_pin: bool
    ) -> bool:
        wanted_pin = templates.pinned_host(member.template)
        has_bind = any(each.needs_this_machine for each in whole.members)
        pins = {wanted_pin} if must_pin else {wanted_pin, "", host if has_bind else ""}
        wanted_label = templates.group_label(member.template)
        if wanted_label:
            labels = {wanted_label, ""} if len(group.members) == 1 else {wanted_label}
        else:
            labels = {"", *whole.claims}
        is_following_others = not whole.claims.issuperset(templates.followed_claims(running))
        return (
            templates.pinned_host(running) in pins
            and templates.group_label(running) in labels
            and not is_following_others
        )

    def _describe(self, member: Component, host: str) -> Place:
        survey = self._survey
        fixed_node = survey.name_of_host(host)
        if not survey.nodes:
            return Place(None, fixed_node, "")
        if host:
            state = obstacle_on(survey.nodes[host]) if host in survey.nodes else "is not in the cluster"
            obstacle = state and f"{member.title} can run only on the node {fixed_node}, which {state}"
            return Place([] if state else [fixed_node], fixed_node, obstacle)
        allowed = [survey.nodes[each] for each in allowed_hosts(survey, member)]
        reaching = [node for node in allowed if all(survey.reaches(claim, node) for claim in member.claims)]
        usable = [name_of(each) for each in reaching if not obstacle_on(each)]
        return Place(usable, "", "" if usable else f"none of the nodes that may run {member.title} takes new pods")

    def _warn_of_distant_ports(self, member: Component, host: str, local_claims: list[str]) -> None:
        this_host = self._this_host
        ports = [each["hostPort"] for each in local_ports(member) if is_on_localhost(each)]
        if not ports or not this_host or host == this_host or this_host not in allowed_hosts(self._survey, member):
            return
        if local_claims:
            way = f"run `{move_command(self._survey, local_claims, this_host)}`"
        else:
            way = f"add the constraint `node.hostname == {this_host}`"
        text = f"the port {ports[0]} of {member.title} is on localhost of the node {host}. To have it here, {way}"
        self._result.warnings.append(text)


def _has_port(group: Group) -> bool:
    return any(map(local_ports, group.members))
