"""Wraps Django test client responses, so that tests can read text, follow links and submit forms."""

import re
from html.parser import HTMLParser
from typing import Any
from urllib.parse import urljoin

from django.test import Client

from dashboard.accounts.models import User

# Inline elements. Every other element starts a new word.
_INLINE = frozenset({"b", "bdi", "code", "s"})
# Elements that browsers render the same with or without whitespace next to their tags.
_BLOCK = re.compile(
    r"</?(article|aside|body|br|caption|dd|details|dialog|div|dl|dt|fieldset|figure|footer|form|h[1-6]|head|header|hr"
    r"|html|legend|li|main|nav|ol|optgroup|option|p|pre|section|summary|table|tbody|td|tfoot|th|thead|title|tr|ul)[\s>]"
)
_VOID = re.compile(r"<(img|input|link|meta|wbr)\b|<[^>]*/>")
_TOKEN = re.compile(
    r"""(?P<verbatim><(?P<name>pre|textarea|script)\b.*?</(?P=name)>)"""
    r"""|(?P<tag><[a-zA-Z/!](?:"[^"]*"|'[^']*'|[^>])*+>)|(?P<space>[ \n]+)|[^< \n]+|<""",
    re.DOTALL,
)


def normalize_html(html: str) -> str:
    """Remove a template's line breaks and indentation from HTML, but keep each space that a reader could see.

    A line break next to a block element's tag is dropped. Any other becomes one space, which moves outside of the
    inline elements that it starts or ends: `<b>⏎1⏎</b>,` becomes ` <b>1</b> ,`.
    """
    parts: list[str] = []
    pending = False
    for token in _TOKEN.finditer(html):
        text = re.sub(r" *\n\s*", " ", token[0]) if token["tag"] else token[0]
        if token["space"] and (pending or "\n" in text):
            pending = True
            continue
        if _BLOCK.match(text):
            pending = False
        elif pending and not text.startswith("</"):
            pending = False
            at = len(parts)
            while at and _opens_inline_element(parts[at - 1]):
                at -= 1
            if at and parts[at - 1] != " " and not _BLOCK.match(parts[at - 1]):
                parts.insert(at, " ")
        parts.append(text)
    return "".join(parts)


def _opens_inline_element(part: str) -> bool:
    return bool(re.match(r"<[a-z]", part)) and not (_BLOCK.match(part) or _VOID.match(part) or "</" in part)


def read_html(response: Any) -> str:
    """Return a response's body for comparing with strings. HTML is normalized, and other content is unchanged."""
    body: str = response.content.decode()
    return normalize_html(body) if "text/html" in response.headers.get("Content-Type", "") else body


def strip_volatile_values(page: str) -> str:
    """Remove what differs between two requests for the same page: CSRF tokens, times and ages."""
    tokens = r'CSRFToken": "[^"]+"|csrf\w*" value="[^"]+"'
    times = r'data-(now|rendered-at)="[^"]+"|<time .*?</time>|\b1\d{12}\b'
    return re.sub(f"{tokens}|{times}", "", page)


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

    def submit_query(self, button: str, **entered: Any) -> Page:
        """Like `press`, for a form with the method GET."""
        address = urljoin(self.address, self._buttons[button][0].action)
        return Page.open(self.client, address, **{**self.fields(button), **entered})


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
