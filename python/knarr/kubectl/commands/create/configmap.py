"""kubectl create configmap."""

import base64

from knarr.client.resources import CONFIG_MAPS
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Line
from knarr.kubectl.generators import sources
from knarr.kubectl.generators.objects import (
    CREATE,
    build_metadata,
    create_and_print,
    name_argument,
    new_object,
    non_empty,
)
from knarr.kubectl.session import Session
from knarr.values import config_key


def _create_config_map(session: Session, line: Line) -> None:
    name, flags = name_argument(line), line.flags
    sources.validate_source_flags(flags)
    data: dict[str, str] = {}
    binary: dict[str, str] = {}
    entries = [*sources.read_files(flags.from_file), *sources.parse_literals(flags.from_literal)]
    for key, value in (*entries, *sources.read_env_files(flags.from_env_file, "config", session)):
        if problems := config_key(key):
            raise CommandError(f'"{key}" is not a valid key name for a ConfigMap: {",".join(problems)}')
        for field, known in (("Data", data), ("BinaryData", binary)):
            if key in known:
                why = f'another key by that name already exists in {field} for ConfigMap "{name}"'
                raise CommandError(f'cannot add key "{key}", {why}')
        try:
            data[key] = value.decode()
        except UnicodeDecodeError:
            binary[key] = base64.b64encode(value).decode()
    data, binary = dict(sorted(data.items())), dict(sorted(binary.items()))
    fields = non_empty(data=data, binaryData=binary)
    item = new_object(session, CONFIG_MAPS, build_metadata(name), **fields)
    if flags.append_hash:
        item["metadata"]["name"] = sources.name_with_hash(item, **{"data": data} | fields)
    create_and_print(session, CONFIG_MAPS, item, "failed to create configmap: ")


COMMAND = Command(
    usage="NAME [--from-file=[KEY=]FILE...] [--from-literal=KEY=VALUE...] [flags]",
    help="Create a config map from files and values.",
    run=_create_config_map,
    flags=(*CREATE, sources.FILES, sources.LITERALS, sources.VARIABLES, sources.HASH),
    aliases=("cm",),
)
