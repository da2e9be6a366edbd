"""Hooks for MkDocs (mkdocs.yml). The pages are written to be read in the repository; these adapt them to a site."""

import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
CHANGELOG = "CHANGELOG.md"
RELATIVE_LINK = re.compile(r"\[(?P<text>[^\]]*)\]\((?P<path>[\w./-]+)(?P<anchor>#[\w-]+)?\)")
TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)
CODE_SPAN = re.compile(r"`[^`]+`")


def github_anchor(heading: str, separator: str) -> str:
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)


def linked_pages(text: str, directory: Path) -> list[str]:
    """The pages of the site that a part of an index links to, in their order."""
    paths = [(directory / link["path"]).resolve() for link in RELATIVE_LINK.finditer(text) if not link["anchor"]]
    pages = [path.relative_to(DOCS).as_posix() for path in paths if path.is_relative_to(DOCS) and path.is_file()]
    return list(dict.fromkeys(pages))


def navigation() -> list[object]:
    """One section for each directory, with its pages in the order of the index."""
    pages = linked_pages((DOCS / "README.md").read_text().partition("\n## Start\n")[2], DOCS)
    maintainers = DOCS / "maintainers"
    pages += ["maintainers/README.md", *linked_pages((maintainers / "README.md").read_text(), maintainers)]
    sections: dict[str, list[str]] = {}
    for page in dict.fromkeys(pages):
        directory, separator, _ = page.partition("/")
        if separator:
            sections.setdefault(directory.capitalize(), []).append(page)
    return [{"Index": "README.md"}, {"Changelog": CHANGELOG}, *({title: each} for title, each in sections.items())]


def link_on_site(link: re.Match[str], directory: Path) -> str:
    """The site has no source files and no listings of directories, so a link to one becomes its path."""
    target = (directory / link["path"]).resolve()
    if target == ROOT / CHANGELOG:
        return link[0].replace("](../", "](", 1)
    if not target.exists() or (target.is_file() and target.is_relative_to(DOCS)):
        return link[0]  # MkDocs checks this link.
    path = target.relative_to(ROOT).as_posix()
    return link["text"] if path in link["text"] else f"{link['text']} (`{path}`)"


def unescape_pipes(row: re.Match[str]) -> str:
    """GitHub needs a backslash before a pipe in a table, even in code. MkDocs would show it there."""
    return CODE_SPAN.sub(lambda code: code[0].replace("\\|", "|"), row[0])


def on_config(config: MkDocsConfig) -> None:
    config.nav = navigation()
    config.mdx_configs["toc"]["slugify"] = github_anchor


def on_files(files: Files, config: MkDocsConfig) -> None:
    text = (ROOT / CHANGELOG).read_text().replace("](docs/", "](")
    files.append(File.generated(config, CHANGELOG, content=text, inclusion=InclusionLevel.INCLUDED))


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    directory = (DOCS / page.file.src_uri).parent
    linked = RELATIVE_LINK.sub(lambda link: link_on_site(link, directory), markdown)
    return TABLE_ROW.sub(unescape_pipes, linked)
