"""Go's templates, as far as they make sense with JSON: `{{range .items}}{{.metadata.name}} {{end}}`.

`Template` parses a template into a tree of nodes, which `Template.text` runs.

Source: Go's text/template, and cli-runtime `pkg/printers/template.go` for `exists` and `base64decode`.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Final, NamedTuple

from knarr.files.limits import DEPTH_MAX
from knarr.kits.text.gofmt import quoted
from knarr.kubectl.gotemplate import nodes
from knarr.kubectl.gotemplate.functions import FUNCTIONS
from knarr.values import unquoted

_TOKEN: Final = re.compile(
    r"""(?P<space>\s+)
    |(?P<string>"(?:\\.|[^"\\\n])*")
    |(?P<raw>`[^`]*`)
    |(?P<char>'(?:\\.[^']*|[^'\\\n])')
    |(?P<number>[+-]?(?:0[xX][0-9a-fA-F_]+|(?:\d[\d_]*\.?\d*|\.\d+)(?:[eE][+-]?\d+)?))
    |(?P<field>\.[^\W\d]\w*)
    |(?P<variable>\$\w*)
    |(?P<word>[^\W\d]\w*)
    |(?P<sign>:=|[=|(),.])""",
    re.VERBOSE,
)
_CONSTANTS: Final = {"true": True, "false": False, "nil": None}
_KEYWORDS: Final = ("if", "with", "range", "break", "continue", "define", "template", "block")


class TemplateError(ValueError):
    """A parse or execution error. Its message is Go's, without the prefix `template: output:`."""


class Token(NamedTuple):
    # The name of a group in _TOKEN, or `text` for text outside braces, or `end` for `}}` and the end of the template.
    kind: str
    text: str
    at: int


class Template:
    """A parsed Go template. The constructor raises TemplateError."""

    def __init__(self, source: str, *, allow_missing: bool = True) -> None:
        self.source = source
        self._allow_missing = allow_missing
        parser = _Parser(source)
        self._nodes, _ = parser.body(())
        self._templates = parser.templates

    def text(self, data: Any) -> str:
        """Render the template. Raises TemplateError."""
        state = nodes.ExecutionState(self._templates, self._allow_missing, nodes.Variables(data))
        try:
            state.run(self._nodes, data)
        except nodes.ExecutionError as error:
            line = self.source.count("\n", 0, error.at) + 1
            column = error.at - (self.source.rfind("\n", 0, error.at) + 1)
            raise TemplateError(f'{line}:{column}: executing "output" at <{error.text}>: {error.why}') from None
        return "".join(state.out)


# ---- the parser ----


def _tokenize(source: str) -> list[Token]:
    """Split a template into tokens. Raises TemplateError."""
    found: list[Token] = []
    at, trim = 0, False
    while True:
        start = source.find("{{", at)
        text = source[at:] if start < 0 else source[at:start]
        trims_before = start >= 0 and re.match(r"-\s", source[start + 2 : start + 4]) is not None
        text = text.lstrip() if trim else text
        text = text.rstrip() if trims_before else text
        if text:
            found.append(Token("text", text, at))
        if start < 0:
            return [*found, Token("end", "", len(source))]
        at = start + (3 if trims_before else 2)
        comment = re.compile(r"\s*/\*.*?\*/(\s-)?\}\}", re.DOTALL).match(source, at)
        if comment:
            at, trim = comment.end(), bool(comment[1])
            continue
        while not (end := re.compile(r"(\s+-)?\}\}").match(source, at)):
            token = _TOKEN.match(source, at)
            if not token:
                raise _parse_error(source, at, _lex_error(source[at : at + 1]))
            at = token.end()
            found.append(Token(token.lastgroup or "", token[0], token.start()))
        found.append(Token("end", "}}", at))
        at, trim = end.end(), bool(end[1])


def _lex_error(sign: str) -> str:
    known = {"": "unclosed action", '"': "unterminated quoted string", "`": "unterminated raw quoted string"}
    return known.get(sign, f"unrecognized character in action: U+{ord(sign or ' '):04X} '{sign}'")


def _parse_error(source: str, at: int, why: str) -> TemplateError:
    return TemplateError(f"{source.count(chr(10), 0, at) + 1}: {why}")


class _Parser:
    def __init__(self, source: str) -> None:
        self._source = source
        self._tokens = _tokenize(source)
        self._at = 0
        self._variables = nodes.Variables(None)
        self._depth = 0
        self._loops = 0
        self.templates: dict[str, Sequence[nodes.Node]] = {}

    def fail(self, why: str) -> TemplateError:
        return _parse_error(self._source, self._tokens[min(self._at, len(self._tokens) - 1)].at, why)

    @contextmanager
    def _nested(self) -> Iterator[None]:
        if self._depth == DEPTH_MAX:
            raise self.fail(f"it is nested deeper than the limit of {DEPTH_MAX} levels")
        self._depth += 1
        yield
        self._depth -= 1

    # tokens

    def _peek(self, *, spaces: bool = False) -> Token:
        while not spaces and self._tokens[self._at].kind == "space":
            self._at += 1
        return self._tokens[self._at]

    def _next(self) -> Token:
        token = self._peek()
        self._at += 1
        return token

    def _expect_closing_braces(self, context: str) -> None:
        token = self._next()
        if token.text != "}}":
            raise self.fail(f"unexpected {_describe_token(token)} in {context}")

    # nodes

    def body(self, ends: Sequence[str]) -> tuple[list[nodes.Node], str]:
        """Parse nodes up to one of the keywords in `ends`. Returns the nodes and that keyword."""
        found: list[nodes.Node] = []
        size = len(self._variables)
        while True:
            token = self._next()
            if token.kind == "text":
                found.append(nodes.Text(token.text))
                continue
            if token.kind == "end" and not token.text:
                if ends:
                    raise self.fail("unexpected EOF")
                return found, ""
            self._at -= 1
            word = self._peek().text
            if word in ("end", "else"):
                if word not in ends:
                    raise self.fail(f"unexpected {{{{{word}}}}}")
                self._at += 1
                self._variables.truncate(size)
                return found, word
            node = self._parse_action(word)
            found += [node] if node else []

    def _parse_action(self, word: str) -> nodes.Node | None:
        token = self._peek()
        if token.kind != "word" or word not in _KEYWORDS:
            pipe = self._parse_pipeline("command")
            self._expect_closing_braces("command")
            return nodes.Action(pipe)
        self._at += 1
        if word in ("break", "continue"):
            if not self._loops:
                raise self.fail(f"{{{{{word}}}}} outside {{{{range}}}}")
            self._expect_closing_braces(word)
            return nodes.Jump(nodes.Break if word == "break" else nodes.Continue)
        with self._nested():
            if word in ("define", "template", "block"):
                return self._parse_template(word, token)
            return self._parse_control(word)

    def _parse_control(self, word: str) -> nodes.Node:
        size = len(self._variables)
        pipe = self._parse_pipeline(word)
        self._expect_closing_braces(word)
        self._loops += word == "range"
        body, end = self.body(("end", "else"))
        self._loops -= word == "range"
        otherwise: list[nodes.Node] = []
        if end == "else" and self._peek().text == word and word != "range":  # {{else if .a}}
            self._at += 1
            with self._nested():
                otherwise = [self._parse_control(word)]
        elif end == "else":
            self._expect_closing_braces("else")
            otherwise, _ = self.body(("end",))
            self._expect_closing_braces("end")
        else:
            self._expect_closing_braces("end")
        self._variables.truncate(size)
        if word == "range":
            return nodes.Range(replace(pipe, declared=()), pipe.declared, body, otherwise)
        return nodes.Branch(pipe, body, otherwise, word == "with")

    def _parse_template(self, word: str, start: Token) -> nodes.Node | None:
        token = self._next()
        if token.kind not in ("string", "raw"):
            raise self.fail(f"unexpected {_describe_token(token)} in {word} clause")
        name = self._parse_string(token)
        pipe = self._parse_pipeline(word) if word != "define" and self._peek().text != "}}" else None
        self._expect_closing_braces(f"{word} clause")
        if word != "template":
            outer, self._variables = self._variables, nodes.Variables(None)
            self.templates[name], _ = self.body(("end",))
            self._expect_closing_braces("end")
            self._variables = outer
        return None if word == "define" else nodes.Include(name, pipe, start.at, f"template {quoted(name)}")

    # expressions

    def _parse_pipeline(self, context: str) -> nodes.Pipe:
        start = self._peek()
        declared, assigns = self._parse_declarations(context)
        commands = [self._parse_call(context)]
        while self._peek().text == "|":
            self._at += 1
            commands.append(self._parse_call(context))
        end = self._peek().at
        return nodes.Pipe(commands, declared, assigns, start.at, self._source[start.at : end].strip())

    def _parse_declarations(self, context: str) -> tuple[list[str], bool]:
        """Parse `$x :=`, `$x =` or `$index, $item :=`. Returns the names, and whether it is an assignment."""
        start, names = self._at, list[str]()
        while self._peek().kind == "variable":
            names.append(self._next().text)
            sign = self._peek().text
            if sign in (":=", "="):
                self._at += 1
                if sign == ":=":
                    for name in names:
                        self._variables.declare(name)
                elif names[0] not in self._variables:
                    raise self.fail(f"undefined variable {quoted(names[0])}")
                return names, sign == "="
            if sign != "," or context != "range" or len(names) > 1:
                break
            self._at += 1
        self._at = start
        return [], False

    def _parse_call(self, context: str) -> nodes.Call:
        start = self._peek()
        words: list[nodes.Operand | str] = []
        while self._peek().text not in ("|", ")", "}}"):
            words.append(self._parse_operand(context))
        if not words:
            raise self.fail(f"missing value for {context}")
        arguments = [nodes.Call(word, (), start.at, word) if isinstance(word, str) else word for word in words[1:]]
        first = words[0]
        text = self._source[start.at : self._peek().at].strip()
        return nodes.Call(first, arguments, first.at if isinstance(first, nodes.Operand) else start.at, text)

    def _parse_operand(self, context: str) -> nodes.Operand | str:
        """Parse an operand. A function name is returned as a str."""
        token = self._next()
        root: nodes.Operand | None
        names: list[str] = []
        if token.kind == "word" and token.text not in _CONSTANTS:
            if token.text not in FUNCTIONS:
                raise self.fail(f"function {quoted(token.text)} not defined")
            return token.text
        if token.text == "(":
            with self._nested():
                root = self._parse_pipeline("parenthesized pipeline")
            if self._next().text != ")":
                raise self.fail("unclosed left paren")
        elif token.kind == "variable":
            if token.text not in self._variables:
                raise self.fail(f"undefined variable {quoted(token.text)}")
            root = nodes.Variable(token.text, token.at, token.text)
        elif token.kind == "field" or token.text == ".":
            root, names = None, [token.text[1:]] if token.kind == "field" else []
        else:
            root = nodes.Constant(self._parse_constant(token, context), token.at, token.text)
        at = token.at
        while self._peek(spaces=True).kind == "field":
            field_ = self._next()
            at = field_.at if len(names) == (token.kind == "field") else at
            names.append(field_.text[1:])
        if root is not None and not names:
            return root
        end = self._tokens[self._at].at
        return nodes.FieldAccess(root, names, at, self._source[token.at : end])

    def _parse_constant(self, token: Token, context: str) -> Any:
        match token.kind:
            case "word":
                return _CONSTANTS[token.text]
            case "string" | "raw":
                return self._parse_string(token)
            case "char":
                return ord(self._parse_string(token))
            case "number":
                text = token.text.replace("_", "")
                try:
                    return int(text, 0)
                except ValueError:
                    return float(text)
        raise self.fail(f"unexpected {_describe_token(token)} in {context}")

    def _parse_string(self, token: Token) -> str:
        if token.kind == "raw":
            return token.text[1:-1]
        if (text := unquoted(token.text)) is None:
            raise self.fail("invalid syntax")
        return text


def _describe_token(token: Token) -> str:
    return f"<{token.text}>" if token.text else "EOF"
