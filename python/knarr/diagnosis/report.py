"""The result of a diagnosis, as values, as JSON and as text."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal

from knarr.conventions.faults import SEVERITIES, Finding, LastEdit, ObjectRef, by_turns
from knarr.kits.text.printing import escape_document, join_lines
from knarr.kits.text.wording import format_count, format_names

Status = Literal["healthy", "unhealthy", "progressing", "unknown"]

_PRINTED_FINDINGS_MAX: Final = 25
_NAMED_MAX: Final = 3  # affected objects listed by name, per kind


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    """The findings, worst first. `str()` gives the text of `knarr why`. No text has control characters.

    subject: None for a namespace or, with namespace "", the cluster.
    checked: the number of examined objects, by kind.
    unchecked: what could not be read. If it is not empty, the status is never `healthy`.
    notes: facts that do not change the status, such as the age of a volume's backup.
    """

    subject: ObjectRef | None
    namespace: str
    status: Status
    summary: str
    findings: tuple[Finding, ...]
    checked: Mapping[str, int]
    unchecked: tuple[str, ...]
    notes: tuple[str, ...] = ()

    def to_dict(self) -> dict[str, Any]:
        """Return the structure that `knarr why -o json` prints."""
        document = {
            "subject": self.subject.to_dict() if self.subject else None,
            "namespace": self.namespace,
            "status": self.status,
            "summary": self.summary,
            "findings": [each.to_dict() for each in self.findings],
            "checked": dict(self.checked),
            "unchecked": list(self.unchecked),
            "notes": list(self.notes),
        }
        return dict(escape_document(document))

    def __str__(self) -> str:
        blocks = [[self._headline()]]
        blocks += [list(self._finding_lines(each)) for each in self._printed()]
        if (more := len(self.findings) - _PRINTED_FINDINGS_MAX) > 0:
            blocks.append([f"and {more:,} more, which -o json shows"])
        blocks.append([f"note: {each}" for each in self.notes])
        footer = [f"not checked: {each}" for each in self.unchecked]
        if self.subject is None and self.checked:
            footer.insert(0, "checked: " + ", ".join(format_count(count, kind) for kind, count in self.checked.items()))
        return "\n\n".join(join_lines(lines) for lines in [*blocks, footer] if lines)

    def _printed(self) -> list[Finding]:
        """The findings to print: the worst, in their original order. In each severity, namespaces get equal shares."""
        fair = by_turns(range(len(self.findings)), lambda index: self.findings[index].object.namespace)
        fair.sort(key=lambda index: SEVERITIES.index(self.findings[index].severity))
        return [self.findings[index] for index in sorted(fair[:_PRINTED_FINDINGS_MAX])]

    def _headline(self) -> str:
        if self.subject is None:
            return f"{f'Namespace {self.namespace}' if self.namespace else 'The cluster'}: {self.summary}"
        if self.status == "unknown":
            return f"The health of {self.subject} is unknown: {self.summary}"
        if self.status == "healthy" and self.findings:
            return f"{self.subject} has {format_count(len(self.findings), 'warning')}: {self.summary}"
        return f"{self.subject} is {self.status}: {self.summary}"

    def _finding_lines(self, finding: Finding) -> Iterator[str]:
        namespace = finding.object.namespace
        where = f" in namespace {namespace}" if namespace not in ("", self.namespace) else ""
        yield f"{finding.severity}{where}: {finding.message}"
        if finding.affected != (self.subject,):
            yield f"  affects:  {self._format_affected(finding)}"
        for index, line in enumerate(finding.evidence):
            yield f"  {'' if index else 'evidence:':<9} {line}"
        for index, line in enumerate(finding.logs):
            yield f"  {'' if index else 'log:':<9} | {line}".rstrip()
        if finding.hint:
            yield f"  hint:     {finding.hint}"
        if finding.last_edit:
            yield from self._edit_lines(finding, finding.last_edit)

    def _edit_lines(self, finding: Finding, edit: LastEdit) -> Iterator[str]:
        if finding is not next(each for each in self.findings if each.last_edit == edit):
            yield f"  history:  the last edit before this fault is the one of {edit.age} ago, as above"
            return
        program = f" with {edit.program}" if edit.program else ""
        user = edit.user or "an unknown user"
        yield f"  history:  the last edit before this fault was {edit.age} ago, by {user}{program}"
        for line in (*edit.changes, *edit.undo_effects):
            yield f"            {line}"
        if edit.undo:
            yield f"            to take it back: {edit.undo}"

    def _format_affected(self, finding: Finding) -> str:
        """Summarize the affected objects, such as `Deployment web; 3 Pods`."""
        implied = ("", finding.object.namespace or self.namespace)
        parts = []
        for kind, count in finding.affected_counts.items():
            names = [
                each.name if each.namespace in implied else f"{each.namespace}/{each.name}"
                for each in finding.affected
                if each.kind == kind
            ]
            if count == len(names) == 1:
                parts.append(f"{kind} {names[0]}")
            elif (kind == "Pod" and len(finding.affected_counts) > 1) or not names:
                parts.append(format_count(count, kind))
            else:
                parts.append(f"{format_count(count, kind)} ({format_names(names, _NAMED_MAX, count)})")
        return "; ".join(parts)
