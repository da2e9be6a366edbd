"""The `rewrite` rules of k3s' registries.yaml, which rename a repository for a mirror. The rules are written for Go's
`Regexp.ReplaceAllString`."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

_VARIABLE = re.compile(r"\$(?:\$|(\w+)|\{(\w+)\})", re.ASCII)


@dataclass(frozen=True)
class Rewrite:
    pattern: re.Pattern[str]
    replacement: str

    @staticmethod
    def parse(pattern: str, replacement: str) -> Rewrite:
        """Compile a rule that is written in Go's syntax. Raises ValueError."""
        if re.search(r"\[:\^?\w+:\]|\[\[", pattern):  # Python would give the pattern another meaning.
            raise ValueError("classes such as [[:alpha:]] are not supported; write [a-z]")
        try:
            compiled = re.compile(re.sub(r"\(\?<(?=\w)", "(?P<", pattern).replace(r"\z", r"\Z"))
        except (re.error, OverflowError) as error:
            raise ValueError(f"this is not a supported regular expression: {error}") from None
        groups = {*map(str, range(compiled.groups + 1)), *compiled.groupindex}
        for variable in _VARIABLE.finditer(replacement):
            if (name := variable[1] or variable[2]) and name not in groups:
                raise ValueError(f"the pattern has no group {name}; before a letter, digit or _, write ${{1}}")
        return Rewrite(compiled, replacement)

    def apply(self, repository: str) -> str:
        last_end = -1

        def replace(match: re.Match[str]) -> str:
            nonlocal last_end
            # Like Go, skip an empty match that directly follows another match. For example, `(.*)` matches the whole
            # text, and then the empty string at its end.
            if match.end() == last_end:
                return ""
            last_end = match.end()
            return _VARIABLE.sub(lambda variable: _group(match, variable[1] or variable[2]), self.replacement)

        return self.pattern.sub(replace, repository)


def _group(match: re.Match[str], name: str | None) -> str:
    return "$" if name is None else match[int(name) if name.isdigit() else name] or ""


def rewrite_path(path: str, rewrites: Sequence[Rewrite]) -> str:
    """Apply the first rule that changes the repository of `path`, such as `library/web:1`. Tag and digest stay."""
    repository = re.split("[:@]", path, maxsplit=1)[0]
    results = (each.apply(repository) for each in rewrites)
    return next((each for each in results if each != repository), repository) + path[len(repository) :]
