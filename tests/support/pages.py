"""Wraps Django test client responses, so that tests can read text, follow links and submit forms."""

from __future__ import annotations

import re
from html.parser import HTMLParser
from typing import Any
from urllib.parse import urljoin

from django.test import Client

from dashboard.accounts.models import User

# Inline elements. Every other element starts a new word.
_INLINE = frozenset({"b", "bdi", "code", "s"})


def signed_in(user: User) -> Client:
    """Return a test client that is signed in as `user`."""
    client = Client()
    client.force_login(user)
    return client


class Page:
    """A page's main content, with its `text` on one line, its `links` by label, and its forms."""

    def __init__(self, answer: Any) -> None:
        self.client: Client = answer.client
        self.status: int = answer.status_code
        self.path: str = answer.wsgi_request.path
        self.address: str = answer.wsgi_request.get_full_path()
        parser = _Parser()
        content = answer.content.decode()
        main = re.search(r"<main.*</main>", content, re.DOTALL)
        parser.feed(main[0] if main else content)
        self.text = _join_words(parser.words)
        self.links = parser.links
        self._buttons = parser.buttons

    @classmethod
    def open(cls, client: Client, address: str, **query: str) -> Page:
        """Request a URL, following redirects."""
        return cls(client.get(address, query, follow=True))

    def follow(self, link: str) -> Page:
        """Open the first link with this text."""
        return Page.open(self.client, urljoin(self.address, self.links[link]))

    def fields(self, button: str) -> dict[str, str]:
        """Return the form data that a button would submit."""
        form, own = self._buttons[button]
        return {**form.fields, **own}

    def press(self, button: str, **entered: Any) -> Page:
        """Fill in a form, submit it with the given button, and return the resulting page."""
        address = urljoin(self.address, self._buttons[button][0].action)
        sent = {**self.fields(button), **entered}
        return Page(
            self.client.post(address, sent, follow=True, headers={"Referer": f"http://testserver{self.address}"})
        )


class _Form:
    def __init__(self, action: str) -> None:
        self.action = action
        # A name that occurs more than once maps to a list.
        self.fields: dict[str, Any] = {}


class _Parser(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.words: list[str] = []
        self.links: dict[str, str] = {}
        self.buttons: dict[str, tuple[_Form, dict[str, str]]] = {}
        self._form = _Form("")
        # A button can name a form that comes later in the page.
        self._forms_by_id: dict[str, _Form] = {}
        # For each tag, the attributes of its last opened element and the index where its text starts.
        self._begun: dict[str, tuple[dict[str, str], int]] = {}

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        given = {name: value or "" for name, value in attrs}
        self.words.append("" if tag in _INLINE else " ")
        self._begun[tag] = given, len(self.words)
        if tag == "form":
            self._form = self._forms_by_id.setdefault(given["id"], _Form("")) if "id" in given else _Form("")
            self._form.action = given.get("action", "")
        elif tag == "input" and _is_submitted(given):
            fields, name, value = self._form.fields, given["name"], given.get("value", "")
            earlier = fields.get(name, [])
            fields[name] = [*([earlier] if isinstance(earlier, str) else earlier), value] if name in fields else value

    def handle_endtag(self, tag: str) -> None:
        given, start = self._begun.get(tag, ({}, len(self.words)))
        if tag == "a" and "href" in given:
            self.links.setdefault(given.get("aria-label") or _join_words(self.words[start:]), given["href"])
        elif tag == "button":
            own = {given["name"]: given.get("value", "")} if "name" in given else {}
            form = self._forms_by_id.setdefault(given["form"], _Form("")) if "form" in given else self._form
            self.buttons.setdefault(_join_words(self.words[start:]), (form, own))
        elif tag == "textarea":
            self._form.fields[given["name"]] = "".join(self.words[start:]).strip()
        elif tag == "option" and "select" in self._begun:
            name = self._begun["select"][0].get("name", "")
            if "selected" in given or name not in self._form.fields:
                self._form.fields[name] = given.get("value", _join_words(self.words[start:]))
        self.words.append("" if tag in _INLINE else " ")

    def handle_data(self, data: str) -> None:
        self.words.append(data)


def _is_submitted(field: dict[str, str]) -> bool:
    return "name" in field and (field.get("type") not in {"checkbox", "radio", "file"} or "checked" in field)


def _join_words(words: list[str]) -> str:
    return " ".join("".join(words).split())
