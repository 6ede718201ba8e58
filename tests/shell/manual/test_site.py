"""The manual builds without warnings, Warren serves it, and every page's Help link leads into it."""

import re
import subprocess
import sys

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from dashboard.core.config.data_folder import BASE_DIR
from dashboard.shell.menu import PAGES
from dashboard.shell.views import manual
from tests.support.builders import make_user
from tests.support.warren.browser import sign_in_page
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module", autouse=True)
def site():
    build = subprocess.run(
        [sys.executable, "-m", "mkdocs", "build"], cwd=BASE_DIR, capture_output=True, text=True, check=False
    )
    assert build.returncode == 0, build.stderr


@pytest.fixture
def member_client(client, db):
    client.force_login(make_user("reader"))
    return client


def test_every_help_link_has_a_target(member_client):
    templates = "".join(file.read_text() for file in (BASE_DIR / "templates").rglob("*.html"))
    of_parts = re.findall(r'{% part_header "[^"]+" "[^"]+" "([^"]+)"', templates)
    assert len(of_parts) == sum(len(page.parts) for _, page in PAGES)
    for target in {*of_parts, *(page.manual or section.manual for section, page in PAGES)}:
        file, _, anchor = target.partition("#")
        response = member_client.get(f"/manual/{file}")
        assert response.status_code == 200, target
        assert f'id="{anchor or "content"}"' in response.getvalue().decode(), target


@pytest.mark.parametrize("file", ["missing.html", "guides/", "../pyproject.toml", "%00", "a" * 300])
def test_other_paths_are_not_found(member_client, file):
    response = member_client.get(f"/manual/{file}")
    assert response.status_code == 404
    assert str(BASE_DIR) not in read_html(response)


def test_missing_manual_shows_build_instructions(member_client, monkeypatch, tmp_path):
    monkeypatch.setattr(manual, "SITE_DIR", tmp_path / "site")
    assert "make docs" in read_html(member_client.get("/manual/"))


def test_links_to_repository_files_resolve():
    """MkDocs checks only the links within the manual."""
    pages = [*BASE_DIR.glob("*.md"), *BASE_DIR.glob("[db]*/README.md"), *BASE_DIR.glob("docs/**/*.md")]
    broken = [
        (page.name, target)
        for page in pages
        for target in re.findall(r"\]\((?![a-z]+:)([^)#\s]+)", page.read_text())
        if not (page.parent / target).exists()
    ]
    assert broken == []


@pytest.mark.browser
@pytest.mark.slow
def test_help_link_opens_the_searchable_guide(page, shop_dashboard):
    sign_in_page(page, shop_dashboard)
    page.goto(f"{shop_dashboard.url}/queues")
    with page.context.expect_page() as opened:
        page.locator(".avatar").click()
        page.locator("#person").get_by_role("link", name="Help").click()
    guide = opened.value
    expect(guide.get_by_role("heading", level=1)).to_contain_text("Find out why a queue is behind")
    assert Axe().run(guide).response["violations"] == []
    guide.get_by_role("searchbox").fill("doubt")
    guide.locator("#mkdocs-search-results").get_by_role("link", name="Resolve messages in doubt").click()
    expect(guide).to_have_url(re.compile("dead-letters.html#resolve-messages-in-doubt"))
