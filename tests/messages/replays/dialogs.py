"""Reads and submits a page's form as a browser would."""

import re
from html import unescape
from html.parser import HTMLParser
from urllib.parse import urlencode

from django.test import Client

from brokers.registry.models import Broker
from tests.support.warren.pages import read_html


class Dialog(HTMLParser):
    """The response to a GET, or to a POST of `data`. `fields` are the values in its main part."""

    def __init__(self, client: Client, url: str, data: dict[str, str] | None = None) -> None:
        super().__init__()
        response = client.get(url) if data is None else client.post(url, data)
        self.client, self.url, self.status = client, url, response.status_code
        self.html = read_html(response).partition("<main")[2].partition("</main>")[0]
        self.text = " ".join(unescape(re.sub(r"<[^>]+>", " ", self.html)).split())
        self.fields: dict[str, str] = {}
        self._text_area = ""
        self._select = ""
        self.feed(self.html)

    @property
    def button(self) -> str:
        return re.search(r'id="go"[^>]*>\s*([^<]*?)\s*<', self.html)[1]

    def submit(self, **changes: str | None) -> Dialog:
        """Post the form. A value of None leaves out a field."""
        values = {name: value for name, value in (self.fields | changes).items() if value is not None}
        return Dialog(self.client, self.url, {name: value.replace("\n", "\r\n") for name, value in values.items()})

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = dict(attrs)
        self._text_area = values["name"] if tag == "textarea" else ""
        if tag == "select":
            self._select = values["name"]
        if tag == "option" and "selected" in values:
            self.fields[self._select] = values["value"]
        is_choice = values.get("type") in {"radio", "checkbox"}
        if tag in {"input", "textarea"} and "name" in values and (not is_choice or "checked" in values):
            self.fields[values["name"]] = values.get("value") or ("on" if is_choice else "")

    def handle_endtag(self, tag: str) -> None:
        self._text_area = ""

    def handle_data(self, data: str) -> None:
        if self._text_area:
            self.fields[self._text_area] = data.removeprefix("\n")


def open_replay_dialog(client: Client, broker: Broker, vhost: str, action: str = "replay", **query: str) -> Dialog:
    """Open the dialog for the queue `dead`, and load its preview."""
    query = {"vhost": vhost, "name": "dead", **query}
    return Dialog(client, f"/brokers/{broker.pk}/dead-letters/{action}?{urlencode(query)}").submit()
