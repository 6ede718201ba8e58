"""MkDocs hooks that add files from outside docs/, and make repository links work on the site."""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
# pyproject.toml (sdist) and docker/Dockerfile must include these too.
OUTSIDE_DOCS = (
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "benchmarks/README.md",
    "docker/README.md",
    "static/css/tokens.css",
    "static/img/mark.svg",
    "static/js/shell/before_paint.js",
)
RELATIVE_LINK = re.compile(r"\[(?P<text>[^\]]*)\]\((?![a-z]+:)(?P<path>[^)#\s]+)(?P<anchor>#[^)\s]*)?\)")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    for path in OUTSIDE_DOCS:
        files.append(File.generated(config, _to_site_path(path), abs_src_path=str(ROOT / path)))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Rewrite repository paths to site paths. A link to a file that the manual doesn't include becomes text."""
    site_folder = posixpath.dirname(page.file.src_uri)
    repository_folder = posixpath.dirname(_to_repository_path(page.file.src_uri))

    def rewrite(link: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join(repository_folder, link["path"]))
        if not target.startswith("docs/") and target not in OUTSIDE_DOCS:
            return link["text"]
        return f"[{link['text']}]({posixpath.relpath(_to_site_path(target), site_folder or '.')}{link['anchor'] or ''})"

    return RELATIVE_LINK.sub(rewrite, markdown)


def on_page_content(html: str, **_: object) -> str:
    """Make wide tables and code scrollable by keyboard, and drop inline styles, which the CSP forbids."""
    html = re.sub(r'(<t[dh]) style="text-align: (\w+);"', r'\1 class="\2"', html)
    html = html.replace("<table>", '<div class="scroll" tabindex="0"><table>').replace("</table>", "</table></div>")
    return html.replace("<pre>", '<pre tabindex="0">')


def _to_site_path(path: str) -> str:
    return path.removeprefix("docs/") if path.startswith("docs/") else f"repository/{path}"


def _to_repository_path(path: str) -> str:
    return path.removeprefix("repository/") if path.startswith("repository/") else f"docs/{path}"
