"""ValidatingWebhookConfiguration: webhooks that may refuse objects before they are stored."""

from knarr.api._shared.admission import webhook_configuration_kind

KIND = webhook_configuration_kind(mutating=False)
