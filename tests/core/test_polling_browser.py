"""A poll that reloads or redirects its page does so once, however slowly the next page loads."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from django.contrib.staticfiles import finders
from playwright.sync_api import Page, expect

pytestmark = [pytest.mark.slow, pytest.mark.browser]

# The Dead letters page has one poll for each running scan.
SCANNING = """<!doctype html><script src="/static/django_htmx/htmx-2.min.js" defer></script>
<script type="module" src="/static/js/shell/main.js"></script><main id="main">
<p hx-get="/progress" hx-trigger="every 200ms">Scanning…</p><p hx-get="/slow-progress" hx-trigger="every 200ms"></p>
</main>"""


@contextmanager
def serve_finished_scan(poll_headers: dict[str, str], loads: list[str]) -> Iterator[str]:
    """Serve a page whose reloads take 1.5 s, and return its URL. Each request for the page is added to `loads`."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path.startswith("/static/"):
                script = Path(finders.find(self.path.removeprefix("/static/"))).read_text()
                self.respond(script, {"Content-Type": "text/javascript"})
            elif self.path == "/":
                is_reload = bool(loads)
                loads.append(self.path)
                time.sleep(1.5 if is_reload else 0)
                self.respond("<h1>Scanned</h1>" if is_reload else SCANNING, {"Content-Type": "text/html"})
            else:
                time.sleep(0.5 if self.path == "/slow-progress" else 0)
                self.respond("", poll_headers)

        def respond(self, body: str, headers: dict[str, str]) -> None:
            with suppress(ConnectionError):
                self.send_response(200)
                for name, value in headers.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body.encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


@pytest.mark.parametrize("headers", [{"HX-Refresh": "true"}, {"HX-Redirect": "/"}], ids=["reload", "redirect"])
def test_slow_page_is_loaded_once(page: Page, headers: dict[str, str]) -> None:
    loads: list[str] = []
    with serve_finished_scan(headers, loads) as url:
        page.goto(url, wait_until="commit")
        expect(page.locator("h1")).to_have_text("Scanned")
    assert len(loads) == 2
