"""MutatingWebhookConfiguration: webhooks that may change objects before they are stored."""

from knarr.api._shared.admission import webhook_configuration_kind

KIND = webhook_configuration_kind(mutating=True)
