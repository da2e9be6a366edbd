"""Generates the list of the kinds' Rust files in rust/knarr-kinds/src/lib.rs, one entry for each file and folder."""

from tools.committed import ROOT, write_or_compare

SOURCES = ROOT / "rust" / "knarr-kinds" / "src"
FILE = SOURCES / "lib.rs"
FIRST = "// generated: one line for each file and folder\n"
LAST = "// end of what is generated\n"


def families() -> list[str]:
    """The files and folders that register functions: those with `NATIVES`."""
    found = [path if path.is_file() else path / "mod.rs" for path in SOURCES.iterdir() if path != FILE]
    return sorted(
        path.parent.name if path.name == "mod.rs" else path.stem
        for path in found
        if path.is_file() and "pub const NATIVES: Natives" in path.read_text()
    )


def text() -> str:
    """lib.rs with the correct list."""
    now = FILE.read_text()
    head, rest = now.split(FIRST)
    names = families()
    modules = "".join(f"mod {name};\n" for name in names)
    files = "".join(f"    &{name}::NATIVES,\n" for name in names)
    return f"{head}{FIRST}{modules}\nconst FILES: &[&Natives] = &[\n{files}];\n{LAST}{rest.split(LAST)[1]}"


def run(check: bool) -> int:
    """Write the list, or compare it. Returns the exit code."""
    return write_or_compare(FILE, text(), "natives", check)
