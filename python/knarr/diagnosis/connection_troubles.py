"""Turns the results of a node's tests of a pod's network and DNS settings into findings."""

from knarr.client.resources import SERVICES
from knarr.conventions.container_troubles import Trouble
from knarr.conventions.faults import ObjectRef, Severity, host_ref
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.restarts import restart_hint


async def api_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause | None:
    """The cause for a pod that cannot reach the API.

    None for a pod with packet rules of its own, such as a VPN pod, because it may block the API on purpose. A pod with
    the service account `default` gets only a warning, because most such pods never use the API.
    """
    if (await inquiry.nodes.facts(pod)).redirects:
        return None
    has_account = any(each.kind == "ServiceAccount" and each.name != "default" for each in pod.needs)
    severity: Severity = "error" if has_account else "warning"
    text = f"pods on node {pod.node} cannot connect to the API at {trouble.detail}"
    evidence = f"connections from pod {pod.name} of {where.kind} {where.name} fail, and no NetworkPolicy limits them"
    hint = (
        "let the firewalls of the masters and of this node pass the pods' addresses to the API's port. "
        "A pod that must not reach the API needs automountServiceAccountToken: false"
    )
    cause = inquiry.cause(severity, "ApiUnreachableFromPods", text, host_ref(pod.node), evidence, hint=hint)
    cause.explained_by = ("ForwardingDropped", "PodsMisrouted")
    return cause


async def no_network_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef, restart: str) -> Cause:
    """The cause for a pod without a network.

    It is only a warning for a pod that can reconfigure its network, because such a pod may have passed its address on,
    for example to a virtual machine.
    """
    severity: Severity = "warning" if (await inquiry.nodes.facts(pod)).redirects else "error"
    evidence = f"pod {pod.name} on node {pod.node} has no route: its interface with {trouble.detail} is gone or down"
    hint = f"only a new pod gets a new interface: {restart}"
    return inquiry.cause(severity, "PodNetworkLost", "a running pod has lost its network", where, evidence, hint=hint)


async def dead_address_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause:
    text = f"a pod keeps connecting to {trouble.detail}, a cluster IP that no Service has"
    evidence = f"the attempts of pod {pod.name} in the last two minutes got no reply"
    hint = (
        "if its settings have that address, use the Service's name. If the Service was created again, the program "
        f"has kept the earlier address: {await restart_hint(inquiry, pod, where)}"
    )
    return inquiry.cause("error", "StaleServiceAddress", text, where, evidence, hint=hint)


async def cluster_dns_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble, where: ObjectRef) -> Cause | None:
    """The cause for a pod whose DNS servers do not know a Service.

    It is only a warning, because the pod may just advertise the Service's name and never look it up. The pod's own
    Service is not reported at all, because its name is the most likely to be only advertised.
    """
    name, _, namespace = trouble.detail.partition(".")
    if namespace == pod.namespace and (service := await inquiry.reader.get(SERVICES, name, namespace, optional=True)):
        selector = service["spec"].get("selector")
        if selector and selector.items() <= pod.labels.items():
            return None
    text = f"container {trouble.container} is configured with the name of Service {name}, and cannot resolve it"
    evidence = f"pod {pod.name} asks the DNS servers of node {pod.node}, which do not know that name"
    policy = "ClusterFirstWithHostNet" if pod.uses_host_network else "ClusterFirst"
    return inquiry.cause("warning", "NoClusterDns", text, where, evidence, hint=f"set the pod's dnsPolicy to {policy}")


def search_domain_cause(inquiry: Inquiry, pod: Pod, trouble: Trouble) -> Cause:
    """The cause for a search domain with a wildcard.

    A wildcard that gives empty answers is only a warning: musl's resolver stops searching there, but glibc and Go
    continue.
    """
    domain = trouble.detail
    text = f"the search domain {domain} captures the outside names that pods on node {pod.node} look up"
    severity: Severity = "error" if trouble.state == "wildcard-search" else "warning"
    evidence = f"example.com.{domain} has an address, so pods get that one for example.com"
    if severity == "warning":
        evidence = f"example.com.{domain} gets an empty answer, so images with musl, such as Alpine, do not find it"
    hint = (
        "remove the wildcard from that domain. Or remove the domain from the node's resolv.conf, or from the file of "
        "its setting resolv-conf, or from the pod's dnsConfig; only new pods get that change"
    )
    return inquiry.cause(severity, "WildcardSearchDomain", text, host_ref(pod.node), evidence, hint=hint)
