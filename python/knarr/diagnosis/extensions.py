"""Checks admission webhooks and aggregated APIs."""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import SERVICES
from knarr.conventions.faults import ObjectRef, Severity, ref_of
from knarr.diagnosis.inquiry import REACTION_SECONDS, Cause, Inquiry, Verdict, is_in_progress
from knarr.diagnosis.object_refs import WEBHOOK_CONFIGURATIONS
from knarr.diagnosis.reader import MISSING
from knarr.diagnosis.services import backend_causes, has_port, ready_endpoints
from knarr.kits.objects import at, condition, name_of, reason_and_message, title
from knarr.kits.text.wording import command

_TRIAL_PATH: Final = "/knarr/v1/webhook-trial"


async def check_webhooks(inquiry: Inquiry, configuration: Object) -> Verdict:
    """Check a configuration's webhooks.

    A webhook has no status, so this checks the webhook's backend, and asks a master to try a connection.
    """
    causes = [
        cause
        for each in configuration.get("webhooks") or ()
        for cause in await _down_causes(inquiry, configuration, each)
    ]
    summary = "a webhook is down" if causes else "no webhook is known to be down, but none was sent a review"
    return Verdict(summary, causes, conclusive=False)


async def _down_causes(inquiry: Inquiry, configuration: Object, webhook: Object) -> list[Cause]:
    if causes := await _unreachable_causes(inquiry, configuration, webhook):
        return causes
    if not webhook.get("rules"):
        return []
    target = at(webhook, "clientConfig", "service")
    service = target and await inquiry.reader.get(SERVICES, target["name"], target["namespace"])
    selector = at(service, "spec", "selector")
    pods = await inquiry.reader.pods(target["namespace"], {"matchLabels": selector}) if selector else None
    if (pods and all(pod.is_hollow for pod in pods)) or not (
        error := await _call_error(inquiry, configuration, webhook)
    ):
        return []
    causes = list((await inquiry.check(service)).causes) if service else []
    # Allow a grace period, because an installer often adds the caBundle a moment later. A new server may also still be
    # waiting for its certificate.
    severity = inquiry.severity(configuration["metadata"]["creationTimestamp"], REACTION_SECONDS, "error")
    if is_in_progress(causes) or (pods and all(inquiry.now - pod.started < REACTION_SECONDS for pod in pods)):
        severity = "progressing"
    evidence = f"a master has tried it: {error}"
    return [_down_cause(inquiry, configuration, webhook, severity, evidence, _hint_for(error)), *causes]


async def _call_error(inquiry: Inquiry, configuration: Object, webhook: Object) -> str:
    """Why a master cannot call a webhook, or "". Webhooks that differ only in their path are tried once."""
    errors, config = await inquiry.once(_new_error_cache), webhook["clientConfig"]
    key = str((config.get("url"), (config.get("service") or {}) | {"path": ""}, config.get("caBundle")))
    if key not in errors and inquiry.reader.allow_costly_request("webhooks were tried"):
        resource = f"{configuration['kind'].lower()}s"
        params = {"resource": resource, "name": name_of(configuration), "webhook": webhook["name"]}
        response = await inquiry.reader.ask_master(_TRIAL_PATH, params, f"the webhook {webhook['name']}")
        errors[key] = str(at(response, "error") or "")
    return errors.get(key, "")


async def _new_error_cache(_inquiry: Inquiry) -> dict[str, str]:
    return {}


def _hint_for(error: str) -> str:
    if "x509" in error or "certificate" in error:
        return "check its caBundle, and the names and dates of its certificate"
    return "check that its server runs, and that the API server reaches it"


def _down_cause(
    inquiry: Inquiry, configuration: Object, webhook: Object, severity: Severity, evidence: str, hint: str
) -> Cause:
    rejects = webhook.get("failurePolicy") != "Ignore"
    return inquiry.cause(
        severity if rejects else "warning",
        "WebhookDown",
        f"the webhook {webhook['name']} is down",
        ref_of(configuration),
        evidence,
        "the requests that it matches " + ("are rejected" if rejects else "skip it (failurePolicy: Ignore)"),
        hint=f"{hint}; if the webhook is no longer needed, remove it from {title(configuration)}",
    )


async def _unreachable_causes(inquiry: Inquiry, configuration: Object, webhook: Object) -> list[Cause]:
    """Explain an unreachable webhook: its own cause first, then the causes of its Service."""
    if not (target := at(webhook, "clientConfig", "service")):
        return []
    namespace, name = target["namespace"], target["name"]
    service = await inquiry.reader.get(SERVICES, name, namespace)
    if service is None or at(service, "spec", "type") == "ExternalName":
        return []
    is_restarting = False
    if service is MISSING:
        state = "does not exist"
    elif not await has_port(inquiry, service, target["port"]):
        state = f"has no port {target['port']}"
    elif await ready_endpoints(inquiry, service) == 0:
        state = "has no ready endpoint"
        is_restarting = True
    else:
        return []
    causes = (await inquiry.check(service)).causes if service else ()
    severity: Severity = "progressing" if is_restarting and is_in_progress(causes) else "error"
    evidence = f"its Service {namespace}/{name} {state}"
    cause = _down_cause(inquiry, configuration, webhook, severity, evidence, "repair its Service")
    if service is MISSING:
        cause.set_missing(SERVICES, name, namespace)
    return [cause, *causes]


async def failing_webhook_causes(inquiry: Inquiry, name: str, caller: ObjectRef, error: str) -> list[Cause]:
    """Explain a failed webhook call. Returns nothing if that webhook no longer rejects requests."""
    webhooks, is_complete = await inquiry.once(_rejecting_webhooks)
    where, target = caller, ""
    for configuration, webhook in webhooks.get(name, ()):
        if causes := await _down_causes(inquiry, configuration, webhook):
            causes[0].evidence.append(error)
            return causes
        where, target = ref_of(configuration), f"it is in {title(configuration)}"
    if is_complete and name not in webhooks:
        return []
    text = f"the last call of the webhook {name} failed"
    return [inquiry.cause("error", "WebhookDown", text, where, error, target, hint=_hint_for(error), identity=name)]


async def _rejecting_webhooks(inquiry: Inquiry) -> tuple[dict[str, list[tuple[Object, Object]]], bool]:
    """Find the webhooks whose failure rejects a request.

    Returns the (configuration, webhook) pairs by webhook name, and whether all configurations could be read.
    """
    found: dict[str, list[tuple[Object, Object]]] = {}
    is_complete = True
    for resource in WEBHOOK_CONFIGURATIONS:
        configurations = await inquiry.reader.objects(resource)
        is_complete &= configurations is not None
        for configuration in configurations or ():
            for webhook in configuration.get("webhooks") or ():
                if webhook.get("failurePolicy") != "Ignore":
                    found.setdefault(webhook["name"], []).append((configuration, webhook))
    return found, is_complete


async def check_api_service(inquiry: Inquiry, item: Object) -> Verdict:
    available, target = condition(item, "Available"), at(item, "spec", "service")
    if available.get("status") == "True":
        return Verdict("it is available")
    if not available:
        return Verdict("its availability has not been checked yet", conclusive=False)
    text = f"the API {item['spec'].get('group')}/{item['spec']['version']} is unavailable"
    hint = "repair its server; if that was uninstalled: " + command("knarr delete apiservice {}", name_of(item))
    cause = inquiry.cause("error", "APIUnavailable", text, ref_of(item), reason_and_message(available), hint=hint)
    causes: list[Cause] = []
    if target and available.get("reason") == "ServiceNotFound":
        cause.set_missing(SERVICES, target["name"], target["namespace"])
    elif target:
        use = f"{title(item)} sends its requests to it"
        causes = await backend_causes(inquiry, target["namespace"], target["name"], target.get("port"), use)
    if is_in_progress(causes):
        return Verdict("its server is starting", inquiry.softened([cause, *causes], "progressing"))
    return Verdict("it is unavailable", [cause, *causes])
