"""Options that several subcommands share."""

import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import click

from knarr.cluster import startup
from knarr.cluster.config import Config, absolute_path, default_data_dir, resolve_config
from knarr.cluster.settings import config_file, host_config, location_flags
from knarr.cluster.supervision import notify
from knarr.kits.text.printing import echo, print_data
from knarr.settings.setting import AUTO, Setting, split_items

Function = Callable[..., Any]
CONFIG_PATH = "knarr.config"  # the key of --config in click's context


def data_dir(function: Function) -> Function:
    """--data-dir DIR, and --config FILE, which may name that directory."""

    def keep_path(context: click.Context, _option: click.Parameter, path: str | None) -> None:
        context.meta[CONFIG_PATH] = None if path is None else absolute_path("--config", path)

    def directory(context: click.Context, _option: click.Parameter, given: str | None) -> str | None:
        path = context.meta.get(CONFIG_PATH)
        if given is not None or path is None:
            return given
        return config_file.data_dir(path) or default_data_dir()

    function = click.option(
        "--config",
        metavar="FILE",
        is_eager=True,
        expose_value=False,
        callback=keep_path,
        help=f"A YAML file with settings, named like the flags.  [default: {config_file.DEFAULT_PATH}]",
    )(function)
    text = f"{location_flags.DATA_DIR.help}  [default: {default_data_dir()}]"
    return click.option("--data-dir", metavar="DIR", callback=directory, help=text)(function)


def option_for_setting(setting: Setting) -> Function:
    """Build the click option for a setting. If the flag is not given, its value is None, or () for a list."""

    def split(_context: click.Context, _option: click.Parameter, given: tuple[str, ...]) -> tuple[str, ...]:
        items = tuple(item for each in given for item in split_items(each))
        # An empty name usually comes from an unset shell variable. Keep it, so that validation rejects it.
        return given if setting.key == "tls-san" and "" in given else items

    def number_or_auto(context: click.Context, option: click.Parameter, given: str | None) -> object:
        try:
            return given if given is None or given == AUTO else int(given)
        except ValueError:
            raise click.BadParameter(f"{given!r} is neither a whole number nor {AUTO!r}.", context, option) from None

    flag = f"--{setting.key}"
    if setting.accepts_auto:
        return click.option(flag, metavar=setting.metavar, callback=number_or_auto, help=setting.help)
    if setting.type == "switch":
        return click.option(f"{flag}/--no-{setting.key}", default=None, help=setting.help)
    if setting.type == "list":
        return click.option(flag, metavar=setting.metavar, multiple=True, callback=split, help=setting.help)
    if setting.type == "endpoints":
        return click.option(flag, metavar=setting.metavar, multiple=True, help=setting.help)
    if setting.choices:
        return click.option(flag, type=click.Choice(setting.choices), help=setting.help)
    return click.option(flag, type=int if setting.type == "number" else str, metavar=setting.metavar, help=setting.help)


def with_options(function: Function, declared: Sequence[Setting]) -> Function:
    for setting in reversed(declared):
        function = option_for_setting(setting)(function)
    return function


etcd_settings = partial(with_options, declared=host_config.STORE_ACCESS)
join_settings = partial(with_options, declared=location_flags.JOIN)
host_settings = partial(with_options, declared=host_config.HOST)
s3_settings = partial(with_options, declared=host_config.S3)
json_output = click.option("-o", "--output", type=click.Choice(["json"]), help="Print JSON.")


def print_json(value: object) -> None:
    print_data(json.dumps(value, indent=1))


def warn(text: str) -> None:
    echo(text, err=True)


def merge_settings(directory: str | None, flags: Mapping[str, Any]) -> startup.RequestedSettings:
    """The flags of the running command, merged with its configuration file. Raises Refusal."""
    return startup.merge_settings(directory, click.get_current_context().meta.get(CONFIG_PATH), flags, warn)


def start_config(directory: str | None, flags: Mapping[str, Any]) -> Config:
    """The settings that the running command starts this host with. Raises Refusal."""
    if notify.is_supervised():  # started by another knarr process, which has saved the settings
        return resolve_config(directory, flags)
    return startup.configure(merge_settings(directory, flags), warn)
