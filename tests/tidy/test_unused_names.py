"""Goal: the product defines no name that nothing uses.

Method: counts each identifier in all code, without comments. A name is unused if it occurs only in definitions. So a
name that something else shares is not found. The compiler finds the unused private names of Rust.
"""

import ast
import re
from collections import Counter

from tests.tidy.test_leftovers import GENERATED, texts

WORD = re.compile(r"[A-Za-z_]\w*")
COMMENT = re.compile(r"^\s*(?:# |//).*", re.MULTILINE)
RUST_DEFINITION = re.compile(r"\bpub (?:(?:const |async |unsafe )*fn|struct|enum|trait|type|const|static) (\w+)")
# Any other decorator may register the function.
PLAIN_DECORATORS = {
    "cache",
    "cached_property",
    "classmethod",
    "contextmanager",
    "dataclass",
    "property",
    "staticmethod",
}
USED_IMPLICITLY = {
    "format_commands",  # called by click
    "format_epilog",  # called by click
    "StoreReadError",  # registered by its base class
}


def python_definitions(body, top_level=True):
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            if {ast.unparse(each).partition("(")[0] for each in node.decorator_list} <= PLAIN_DECORATORS:
                yield node.name
            if isinstance(node, ast.ClassDef):
                yield from python_definitions(node.body, top_level=False)
        elif top_level and isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            yield from (target.id for target in targets if isinstance(target, ast.Name))


def unused_names(files):
    occurrences, definitions = Counter(), Counter()
    for path, text in files:
        if path.endswith((".py", ".rs", ".sh", ".toml")) or path == "tests/compatibility/interface.txt":
            code = COMMENT.sub("", text)
            occurrences.update(WORD.findall(code))
            if GENERATED.search(text[:400]):
                continue
            if re.fullmatch(r"python/knarr/.*\.py", path):
                definitions.update(python_definitions(ast.parse(text).body))
            elif re.fullmatch(r"rust/[\w-]+/src/.*\.rs", path):
                definitions.update(RUST_DEFINITION.findall(code))
    return {name for name, count in definitions.items() if occurrences[name] <= count and not name.startswith("__")}


def test_every_name_is_used():
    assert unused_names((path, text) for path, text in texts() if not __file__.endswith(path)) == USED_IMPLICITLY


def test_a_name_that_only_a_comment_mentions_is_unused():
    files = {
        "python/knarr/a.py": "LIMIT = 1\n# see spare\ndef spare():\n    return LIMIT\n",
        "rust/knarr-a/src/lib.rs": "pub const SIZE: u8 = 1;\n/// See idle.\npub const fn idle() -> u8 { SIZE }\n",
    }
    assert unused_names(files.items()) == {"spare", "idle"}
