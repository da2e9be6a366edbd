"""The kubeconfig files that `config` shows and changes. To connect with them, see knarr.client.kubeconfig.

Several files act as one. If a name occurs twice, the first entry counts. An entry is changed in the file that it is
from; a new one goes into the first file that exists.

Source: client-go `tools/clientcmd/config.go` and `loader.go`.
"""

import base64
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from knarr.client import kubeconfig_file
from knarr.client.kubeconfig_file import EXEC_FIELDS, FIELDS, SECTIONS
from knarr.codec import yaml_dump
from knarr.kits.system.bounded_read import read_file
from knarr.kits.system.presence import exists
from knarr.kubectl.errors import CommandError, UsageError
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Object, Session

#: Fields that kubectl always writes.
_REQUIRED_FIELDS: Final[dict[str, Object]] = {
    "clusters": {"server": ""},
    "contexts": {"cluster": "", "user": ""},
    "users": {},
}
_EXEC: Final[Object] = {"command": "", "args": None, "env": None, "provideClusterInfo": False}
#: Fields that hold file paths. The paths are written relative to the kubeconfig.
PATH_FIELDS: Final = {
    "clusters": ("certificate-authority",),
    "contexts": (),
    "users": ("client-certificate", "client-key"),
}


class Kubeconfigs:
    """The merged kubeconfig files. `sections` holds the clusters, contexts and users by name."""

    def __init__(self, session: Session) -> None:
        self.files = session.kubeconfigs
        self.explicit = bool(session.flags.kubeconfig)
        self.current = ""
        self.other_fields: Object = {}
        self.sections: dict[str, dict[str, Object]] = {section: {} for section in SECTIONS}
        self._origins: dict[tuple[str, str], Path] = {}
        for file in self.files:
            document = _read(file)
            self.current = self.current or document.get("current-context") or ""
            self.other_fields = {
                key: document[key] for key in ("extensions", "preferences") if document.get(key)
            } | self.other_fields
            for section, entries in _entries_by_section(document).items():
                for name, content in entries.items():
                    if name not in self.sections[section]:
                        self.sections[section][name] = content
                        self._origins[section, name] = file

    @property
    def default(self) -> Path:
        """The file for new entries."""
        return next((file for file in self.files if exists(file)), self.files[-1])

    def document(self) -> Object:
        """Return the merged kubeconfig as one document."""
        return _build_document(self.other_fields | {"current-context": self.current}, self.sections)

    def folder(self, section: str, name: str) -> Path:
        """The directory against which an entry's relative file names are resolved."""
        return self._origins[section, name].parent.absolute()

    def put(self, section: str, name: str, content: Object, *, relative: bool = True) -> None:
        """Create or replace an entry. With `relative`, file names are written relative to the kubeconfig."""
        file = self._origins.get((section, name), self.default)
        if relative:
            folder = file.parent.absolute()
            named = {key: content[key] for key in PATH_FIELDS[section] if content.get(key)}
            content = content | {
                key: _relative_path(os.path.normpath(folder / path), folder) for key, path in named.items()
            }
        _rewrite(file, lambda document, sections: sections[section].update({name: content}))

    def remove(self, section: str, name: str) -> None:
        _rewrite(self._origins[section, name], lambda document, sections: sections[section].pop(name, None))

    def rename(self, section: str, old: str, new: str) -> None:
        file = self._origins[section, old]
        _rewrite(file, lambda document, sections: sections[section].update({new: sections[section].pop(old)}))

    def set_field(self, name: str, value: object) -> None:
        """Set a top-level field. An empty value clears the field in the first file that sets the field."""
        holders = (file for file in self.files if _read(file).get(name))
        file = self.default if value or self.explicit else next(holders, self.default)
        _rewrite(file, lambda document, sections: document.update({name: value}))


def _read(file: Path) -> Object:
    try:
        return kubeconfig_file.read(file)
    except FileNotFoundError:
        return {}


def _entries_by_section(document: Object) -> dict[str, dict[str, Object]]:
    return {
        section: {entry.get("name") or "": dict(entry.get(singular) or {}) for entry in document.get(section) or []}
        for section, singular in SECTIONS.items()
    }


def _build_document(fields: Object, sections: dict[str, dict[str, Object]]) -> Object:
    """A kubeconfig as kubectl writes it: sorted, with an empty list as null."""
    document: Object = {"kind": "Config", "apiVersion": "v1"}
    for section in ("clusters", "users", "contexts"):
        entries, singular = sections[section], SECTIONS[section]
        document[section] = [
            {"name": name, singular: _with_required_fields(section, entries[name])} for name in sorted(entries)
        ] or None
    document["current-context"] = fields.get("current-context") or ""
    return document | {key: fields[key] for key in ("preferences", "extensions") if fields.get(key)}


def _with_required_fields(section: str, content: Object) -> Object:
    """Add the fields that kubectl always writes, and put all fields in kubectl's order."""
    full = _REQUIRED_FIELDS[section] | {key: value for key, value in content.items() if value}
    if "exec" in full:
        full["exec"] = _order_fields(_EXEC | full["exec"], EXEC_FIELDS)
    return _order_fields(full, FIELDS[section])


def _order_fields(content: Object, fields: Mapping[str, Any]) -> Object:
    return {key: content[key] for key in [*fields, *content] if key in content}


def _rewrite(file: Path, work: Callable[[Object, dict[str, dict[str, Object]]], object]) -> None:
    """Read a file again, apply `work`, and write it back. A new file is private, because it may contain secrets."""
    with _locked(file):
        document = _read(file)
        sections = _entries_by_section(document)
        work(document, sections)
        text = yaml_dump(_build_document(document, sections))
        with open(file, "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as out:
            out.write(text)


@contextmanager
def _locked(file: Path) -> Iterator[None]:
    """Hold kubectl's lock file, so that knarr and kubectl do not overwrite each other's changes."""
    lock = Path(f"{file}.lock")
    file.parent.mkdir(parents=True, exist_ok=True)
    try:
        lock.touch(0o600, exist_ok=False)
    except FileExistsError:
        raise CommandError(f"open {lock}: file exists") from None
    try:
        yield
    finally:
        lock.unlink(missing_ok=True)


def _relative_path(path: str, folder: Path) -> str:
    """Make a path relative to the kubeconfig's folder if it lies below that folder."""
    return str(Path(path).relative_to(folder)) if Path(path).is_relative_to(folder) else path


# ---- commands that are the same for clusters, contexts and users ----


def check_embeddable(field: str, file: str) -> None:
    if not exists(Path(file)):
        raise CommandError(f"could not stat {field} file {file}: stat {file}: no such file or directory")


def certificate_fields(field: str, file: str, *, embed: bool) -> Object:
    """The fields for a certificate or key. With `embed`, set the content and clear the path; otherwise the reverse."""
    data = base64.b64encode(read_file(file)).decode() if embed else ""
    return {field: "" if data else str(Path(file).absolute()), f"{field}-data": data}


def make_delete_command(section: str) -> Callable[[Session, Line], None]:
    singular = SECTIONS[section]

    def run(session: Session, line: Line) -> None:
        if len(line.words) != 1:
            raise UsageError(f"{singular} to delete is required")
        config, name = Kubeconfigs(session), line.words[0]
        if name not in config.sections[section]:
            raise CommandError(f"cannot delete {singular} {name}, not in {config.default}")
        if section == "contexts" and name == config.current:
            hint = 'use "kubectl config use-context" to select a different one'
            session.warn(f"warning: this removed your active context, {hint}")
        config.remove(section, name)
        session.say(f"deleted {singular} {name} from {config.default}")

    return run


def make_list_command(section: str) -> Callable[[Session, Line], None]:
    def run(session: Session, _line: Line) -> None:
        session.say("\n".join(["NAME", *sorted(Kubeconfigs(session).sections[section])]))

    return run
