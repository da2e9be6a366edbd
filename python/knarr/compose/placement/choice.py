"""Chooses the node of a group: where its data is, or else where its services fit."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from knarr.cluster.refusal import Refusal
from knarr.compose.component import Component
from knarr.compose.placement.constraints import HOSTNAME
from knarr.compose.placement.groups import Group, bound_paths, is_on_localhost, local_ports, replicas_of
from knarr.compose.placement.survey import Survey, obstacle_on, selects
from knarr.conventions.pod_claims import claim_names
from knarr.kits.objects import Object, annotations_of, at, is_ready, labels_of, namespace_of
from knarr.kits.text.wording import command, format_names
from knarr.volumes.conventions.backups import PROVISIONED_BY
lazy from knarr.scheduler import Snapshot

_VOLUMES_DIRECTORY: Final = "knarr.dev/volumes"  # Only a Node with this annotation can have local volumes.
_CONSTRAINT_WAY: Final = (
    "correct `deploy.placement.constraints` or `platform`; `knarr get nodes --show-labels` lists the nodes"
)


def allowed_hosts(survey: Survey, component: Component) -> list[str]:
    """The nodes, in any state, that meet a service's constraints and platform, and have the addresses of its ports."""
    spec = component.template["spec"]
    selector = {key: value for key, value in spec.get("nodeSelector", {}).items() if key != HOSTNAME}
    unpinned = spec | {"nodeSelector": selector}
    hosts = _address_owners(survey, component) or list(survey.nodes)
    return [host for host in hosts if selects(unpinned, survey.nodes[host])]


def _address_owners(survey: Survey, component: Component) -> list[str]:
    """The nodes that are known to have an address on which the service publishes a port."""
    addresses = {each["hostIP"] for each in local_ports(component) if not is_on_localhost(each)}
    return [host for host, node in survey.nodes.items() if addresses & _addresses_of(node)]


def check_bind_mounts(survey: Survey, component: Component, this_host: str) -> None:
    """Refuse to move a service with bind mounts.

    On another node, the same path would be an empty directory. Raises Refusal.
    """
    spec = at(survey.running_template(component), "spec") or {}
    earlier = at(spec, "nodeSelector", HOSTNAME)
    if component.needs_this_machine and earlier not in (None, this_host) and (paths := bound_paths(spec)):
        problem = f"{component.title} has its data in {paths[0]} on the node {earlier}, and this is {this_host}"
        raise Refusal(problem, "run the command there. To move it, run `knarr compose down`, and copy the data")


class Chooser:
    """Chooses the nodes of groups.

    Call `fixed_host` for all groups first, so that `choose` knows how much room the fixed groups leave.
    """

    def __init__(self, survey: Survey, this_host: str) -> None:
        self._survey = survey
        self._this_host = this_host
        self._placed: list[tuple[Group, str]] = []

    def fixed_host(self, group: Group) -> str:
        """The node that has the group's volumes or bind mounts; empty if there are none yet. Raises Refusal."""
        survey = self._survey
        allowed = self._allowed(group)
        hosts = {claim: host for claim in sorted(group.claims) if (host := survey.host_of(claim))}
        binder = next((each for each in group.members if each.needs_this_machine), None)
        if binder and self._this_host in survey.nodes.keys() - allowed:
            excluded = self._why_excluded(group, self._this_host)
            problem = f"{binder.title} has a bind mount on the node {self._this_host}, {excluded}"
            raise Refusal(problem, "run the command on a node that is allowed, or remove the constraint")
        if not binder and not hosts:
            return ""
        host = self._this_host if binder else self._host_for_volumes(allowed, hosts)
        if strays := {claim: other for claim, other in hosts.items() if other != host}:
            raise self._conflict(group, binder, hosts, strays, host)
        self._placed.append((group, host))
        return host

    def _allowed(self, group: Group) -> list[str]:
        """The nodes that a group's constraints allow. Raises Refusal if there are none."""
        survey = self._survey
        allowed = list(survey.nodes)
        for member in group.members if allowed else ():
            own = allowed_hosts(survey, member)
            if not own and (replicas_of(member) or group.claims):
                raise Refusal(f"no node meets the constraints of {member.title}", _CONSTRAINT_WAY)
            allowed = [each for each in allowed if each in own]
            if not allowed and group.claims:
                problem = f"{_titles(group)} share volumes, and no node meets the constraints of all of them"
                raise Refusal(problem, _CONSTRAINT_WAY)
        return allowed

    def _why_excluded(self, group: Group, host: str) -> str:
        member = next(each for each in group.members if host not in allowed_hosts(self._survey, each))
        owners = _address_owners(self._survey, member)
        if owners and host not in owners:
            return f"but {member.title} publishes a port on an address of {owners[0]}"
        return f"which the constraints of {member.title} exclude"

    def _host_for_volumes(self, allowed: Sequence[str], hosts: dict[str, str]) -> str:
        """The node that has a group's volumes, or the node that the volumes should move to.

        If the volumes are on a removed node, that node is returned. `knarr why` tells how to restore them.
        """
        nodes = self._survey.nodes
        present = list(hosts.values())
        if len(set(present)) == 1 and (present[0] in allowed or present[0] not in nodes):
            return present[0]
        candidates = allowed or present
        return max(candidates, key=lambda host: (host in nodes and not obstacle_on(nodes[host]), present.count(host)))

    def _conflict(
        self, group: Group, binder: Component | None, hosts: dict[str, str], strays: dict[str, str], host: str
    ) -> Refusal:
        survey = self._survey
        claim, other = next(iter(strays.items()))
        problem = f"the volume {claim} is on the node {other}"
        if binder:
            problem += f", but {binder.title} has a bind mount on this node, {host}"
        elif host in hosts.values():
            sibling = next(each for each in hosts if hosts[each] == host)
            problem += f", and the volume {sibling} on {host}"
        else:
            problem += f", {self._why_excluded(group, other)}"
        if len(group.members) > 1 or len(group.claims) > 1:
            problem += f". The volumes of {_titles(group)} must be on one node"
        hint = f"nothing was changed. {self._move_hint(group, strays, host)}"
        if binder and len(set(hosts.values())) == 1 and other in survey.nodes:
            hint += f". Or run `up` on {other}, with the files there"
        return Refusal(problem, hint)

    def _move_hint(self, group: Group, strays: dict[str, str], host: str) -> str:
        survey = self._survey
        if not all(map(survey.is_local, strays)):
            return f"Copy the data to a volume on {host}; knarr moves only volumes of {PROVISIONED_BY[1]}"
        for claim, other in strays.items():
            if other not in survey.nodes:
                why = command("knarr why pvc/{} -n {}", claim, survey.namespace)
                return f"The node {other} is gone; `{why}` tells how to get {claim} back"
        unused = [each for each in strays if survey.is_unused(each)]
        filled = [each for each in strays if each not in unused]
        steps = []
        if held := [each.title for each in group.members if self._must_stop(each, unused, host)]:
            steps.append(command(f"`knarr compose stop{' {}' * len(held)}`", *held))
        if unused:  # An unused volume has no directory to move, so its claim must be deleted instead.
            delete = command(f"knarr delete pvc{' {}' * len(unused)} -n {{}}", *unused, survey.namespace)
            steps.append(f"`{delete}` (no container has used {format_names(unused)} yet)")
        if filled:
            steps.append(f"`{move_command(survey, filled, host)}`")
        needed = sorted({host, *strays.values()} & survey.nodes.keys())
        unready = [each for each in needed if not is_ready(survey.nodes[each])]
        start = f"Once {format_names(unready)} is ready, run" if unready else "Run"
        return f"{start} {', then '.join(steps)}, and then this command again"

    def _must_stop(self, member: Component, deleted: Sequence[str], host: str) -> bool:
        """Whether a service must stop before its group's volumes are gathered on `host`.

        It must stop if it uses a claim in `deleted`, because a pod blocks the deletion of its claims. It must also stop
        if its running pod's constraints exclude `host`, because the move would be refused.
        """
        running = self._survey.running_template(member)
        if running is None:
            return False
        return bool(set(deleted) & set(claim_names(running))) or not selects(running["spec"], self._survey.nodes[host])

    def choose(self, group: Group, whole: Group) -> str:
        """A node for a group that has no data yet. whole: the group together with the services of other profiles.

        Raises Refusal if no node can run it.
        """
        survey = self._survey
        allowed = [host for host in self._allowed(group) if self._reaches_volumes(group, host)]
        usable = [host for host in allowed if not obstacle_on(survey.nodes[host])]
        if not usable:
            states = [f"{host} {obstacle_on(survey.nodes[host])}" for host in allowed]
            problem = f"no node can take {_titles(group)}: {format_names(states) or 'none reaches all volumes'}"
            raise Refusal(problem, "nothing was changed; `knarr why nodes` tells what is wrong with a node")
        narrowed = [usable]
        for is_preferred in self._preferences(group, whole):
            if hosts := [host for host in narrowed[-1] if is_preferred(host)]:
                narrowed.append(hosts)
        host = usable[0] if len(usable) == 1 else self._best_fitting_host(group, narrowed[::-1])
        self._placed.append((group, host))
        return host

    def _reaches_volumes(self, group: Group, host: str) -> bool:
        claims = {claim for each in group.members for claim in each.claims}
        return all(self._survey.reaches(claim, self._survey.nodes[host]) for claim in claims)

    def _preferences(self, group: Group, whole: Group) -> Iterator[Callable[[str], bool]]:
        """The preferences for a group's node, the strongest first. A preference that leaves no node is ignored."""
        survey = self._survey
        if any(map(survey.is_local, group.claims)):
            yield lambda host: _VOLUMES_DIRECTORY in annotations_of(survey.nodes[host])
        chosen = {host for other, host in self._placed if other.claims & whole.claims}
        yield {*chosen, *map(survey.host_of, whole.claims)}.__contains__
        for member in whole.members:
            yield allowed_hosts(survey, member).__contains__
        if any(each.needs_this_machine for each in whole.members):
            yield self._this_host.__eq__
        if publishers := [each for each in whole.members if local_ports(each)]:
            yield set(map(survey.host_of_local_ports, publishers)).__contains__
            yield self._this_host.__eq__

    def _best_fitting_host(self, group: Group, tiers: Sequence[Sequence[str]]) -> str:
        """The scheduler's node for the whole group, from the first tier of nodes that has room. Raises Refusal."""
        survey = self._survey
        replaced = [member for each in (group, *(each for each, _ in self._placed)) for member in each.members]
        others = [pod for pod in survey.pods if not any(self._is_pod_of(each, pod) for each in replaced)]
        for each, host in self._placed:
            pod = _as_one_pod(each, tasks_run_alone=True)
            others.append(pod | {"spec": pod["spec"] | {"nodeName": survey.name_of_host(host)}})
        for hosts in tiers:
            for tasks_run_alone in (False, True):
                plan = Snapshot([*(survey.nodes[each] for each in hosts), *others]).decide(
                    [_as_one_pod(group, tasks_run_alone)]
                )
                if plan[0]:
                    return survey.host_named(plan[0])
        problem = f"no node has room for {_titles(group)}: {plan.reasons[0]}"
        raise Refusal(problem, "nothing was changed; lower `deploy.resources`, free the port, or add a node")

    def _is_pod_of(self, component: Component, pod: Object) -> bool:
        labels = component.workload["metadata"]["labels"]
        return namespace_of(pod) == self._survey.namespace and labels.items() <= labels_of(pod).items()


def move_command(survey: Survey, claims: Sequence[str], host: str) -> str:
    template = f"knarr volume move{' {}' * len(claims)} -n {{}} --to {{}}"
    return command(template, *claims, survey.namespace, survey.name_of_host(host))


def _titles(group: Group) -> str:
    return format_names(each.title for each in group.members)


def _addresses_of(node: Object) -> set[str]:
    return {each["address"] for each in at(node, "status", "addresses") or ()}


def _as_one_pod(group: Group, tasks_run_alone: bool) -> Object:
    """A pod that needs as much room as the group. tasks_run_alone: count one-off services like init containers."""
    spec: dict[str, list[Object]] = {"containers": [{"name": "none", "image": "none"}], "initContainers": []}
    for index, member in enumerate(group.members):
        is_alone = tasks_run_alone and member.restarts.is_job and not member.restarts.serves
        needs = {"resources": member.container.get("resources", {}), "ports": local_ports(member)}
        for replica in range(replicas_of(member)):
            container = {"name": f"c{index}-{replica}", "image": "none", **needs}
            spec["initContainers" if is_alone else "containers"].append(container)
    metadata = {"name": group.members[0].name, "namespace": "knarr-compose-groups"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
