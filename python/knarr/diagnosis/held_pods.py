"""Explains why a release's gate (conventions/release_gate.py) keeps a new pod unready."""

from typing import Final

from knarr.client.protocol import Object
from knarr.conventions.release_gate import Hold, HoldReason
from knarr.diagnosis.inquiry import START_SECONDS, Cause, Inquiry
from knarr.diagnosis.ports import LOOPBACK_HINT
from knarr.kits.objects import condition, name_of, namespace_of
from knarr.kits.text.wording import command

_ANSWER_SECONDS: Final = 20  # the grace period for a server that listens, but answers wrongly


async def held_pod_cause(inquiry: Inquiry, pod: Object, hold: Hold) -> Cause:
    if hold.reason is HoldReason.LOOPBACK_ONLY:
        hint = LOOPBACK_HINT
    elif hold.reason is HoldReason.NOT_LISTENING and hold.detail:
        hint = f"correct the port, or make the server listen on {hold.port}, and release again"
    else:
        hint = command("see its log: knarr logs {} -n {}", name_of(pod), namespace_of(pod))
    is_listening = hold.reason in (HoldReason.LOOPBACK_ONLY, HoldReason.BAD_STATUS)
    since = condition(pod, "ContainersReady").get("lastTransitionTime")
    severity = inquiry.severity(since, _ANSWER_SECONDS if is_listening else START_SECONDS, "error")
    text = f"the new version does not answer as the earlier one did: {hold}"
    evidence = f"so pod {name_of(pod)} gets no requests; its containers have been ready for {inquiry.age(since)}"
    where = await inquiry.workload_of(pod)
    cause = inquiry.cause(severity, "PortNotAnswering", text, where, evidence, hint=hint, identity=hold)
    cause.fields = {name: str(value) for name, value in hold._asdict().items() if value}
    return cause
