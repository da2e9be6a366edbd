"""The flags `--logs-...`, which are the `logs` section of the configuration file."""

import dataclasses

from knarr.cluster.refusal import Refusal
from knarr.cluster.settings.host_config import Config
from knarr.logs.settings import LogEndpoint, LogSettings
from knarr.settings.parsing import parse_log_age
lazy from knarr.kits.text.quantity import quantity
lazy from knarr.logs import credentials as log_credentials  # loads OpenSSL

NONE = "none"
"""This value disables the log store or all receivers, including those inherited at the join."""
RECEIVERS_MAX = 8
HINTS = {
    "logs-store": "use the URL of a VictoriaLogs, such as https://logs.example.com:9428",
    "logs-forward": "use forward://HOST:PORT or forward+tls://HOST:PORT for Fluentd, http(s)://HOST:PORT for OTLP",
}


def validate(config: Config) -> Config:
    """The settings with the endpoints in canonical form. Raises Refusal."""
    found, receivers = store_endpoint(config), forward_endpoints(config)
    if len(receivers) > RECEIVERS_MAX:
        raise Refusal(f"--logs-forward has more than {RECEIVERS_MAX} receivers", "let a collector distribute the logs")
    urls = [each.url for each in receivers]
    if twice := next((url for url in urls if urls.count(url) > 1), None):
        raise Refusal(f"--logs-forward names {twice} twice", "remove one of them")
    return dataclasses.replace(config, logs_store=str(found or ""), logs_forward=tuple(map(str, receivers)))


def log_settings(config: Config) -> LogSettings:
    return LogSettings(
        collect=config.logs_collect and "log-store" not in config.disable,
        max_age_seconds=parse_log_age(config.logs_max_age),
        max_bytes=int(quantity(config.logs_max_size)),
        store=store_endpoint(config),
        forward=forward_endpoints(config),
    )


def store_endpoint(config: Config) -> LogEndpoint | None:
    if config.logs_store in ("", NONE):
        return None
    found = parse_endpoint("logs-store", config.logs_store)
    if not found.uses_http:
        raise Refusal(f"--logs-store {found.url} is not an HTTP URL", HINTS["logs-store"])
    return found


def forward_endpoints(config: Config) -> tuple[LogEndpoint, ...]:
    if config.logs_forward == (NONE,):
        return ()
    return tuple(parse_endpoint("logs-forward", text) for text in config.logs_forward)


def parse_endpoint(key: str, text: str) -> LogEndpoint:
    try:
        return LogEndpoint.parse(text)
    except ValueError as cause:
        raise Refusal(f"--{key}: {cause}", HINTS[key]) from None


def check_files(config: Config, before: Config | None) -> None:
    """Raises Refusal if a new endpoint's files cannot be used. Unchanged endpoints are not checked, so that the host
    still starts; `knarr status` reports their errors."""
    known = () if before is None else (store_endpoint(before), *forward_endpoints(before))
    for flag, endpoints in (("--logs-store", (store_endpoint(config),)), ("--logs-forward", forward_endpoints(config))):
        for each in endpoints:
            if each is None or each in known or not each.options():
                continue
            try:
                log_credentials.tls_context(each)
                log_credentials.read_headers(each)
            except log_credentials.CredentialsError as cause:
                raise Refusal(f"{flag}: {cause}", "every host of the cluster needs these files") from None
