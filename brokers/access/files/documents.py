"""Passes each part of a JSON or YAML document to the reader of its format.

Whatever looks like a permission but belongs to no reader is listed as unresolved, so nothing is skipped silently.
"""

import base64
import re
from typing import Final

from brokers.access.files.ansible import AnsibleReader
from brokers.access.files.contents import PLACEHOLDER, Contents, Unresolved
from brokers.access.files.definitions import DEFINITION_KEYS, is_definitions, read_definitions
from brokers.access.files.kubernetes import KubernetesReader
from brokers.access.files.lists import ListReader, Owner
from brokers.access.files.nodes import Node
from brokers.access.files.terraform import is_terraform, read_terraform
from brokers.core.text_encoding import FileError, decode_text, parse_json

RENDER_FIRST: Final = "Render it first, for example with `helm template`, and check the output."
# `ewo`, `eyJ` and so on are the start of a JSON object in base64. A byte order mark is `77u/`.
_BASE64: Final = re.compile(r"(?:e[w-z]|77u/)[A-Za-z0-9+/\s]{40,}=*\s*")
# kubectl keeps older copies of a resource in these.
_COPIES: Final = frozenset({"metadata", "status"})
_PERMISSION_KEY: Final = re.compile(r"(?:configure|write|read)_permissions?|perms|rabbitmq_user_permissions")
_PERMISSION_TEXT: Final = re.compile(
    r"\b(?:(?:set|clear)_(?:topic_)?permissions|set_user_tags|import_definitions|configure_priv)"
    r"|declare (?:permission|user)|(?:permissions|users) declare|rabbitmqadmin\b.{0,300}\simport\s|/api/definitions"
    r"|default_permissions\.|\"tags\"\s*:\s*\[?\s*\"administrator"
    r"|/api/(?:topic-permissions|permissions|users)/|[\"']?\bconfigure[\"']?\s*:\s*[\"'.^]"
)


class DocumentReader:
    """Raises FileError."""

    def __init__(self) -> None:
        self.contents = Contents()
        self._ansible = AnsibleReader(self.contents)
        self._kubernetes = KubernetesReader(self.contents)
        self._lists = ListReader(self.contents)
        self._strays: list[Node] = []

    def read(self, node: Node, outer: Owner | None = None) -> None:
        owner, skipped = Owner(), _COPIES
        if is_definitions(node):
            read_definitions(node, self.contents)
            skipped = DEFINITION_KEYS
        elif is_terraform(node):
            for attributes in read_terraform(node, self.contents):
                self.read(attributes)
            return
        elif self._kubernetes.read(node) or self._ansible.read(node):
            return
        elif inherited := self._lists.read(node, outer or owner):
            owner = inherited
        else:
            return
        self._read_text(node)
        if any(map(_PERMISSION_KEY.fullmatch, node.fields)):
            self._strays.append(node)
        for child in node.iter_children():
            if child.key not in skipped:
                self.read(child, owner.enter(child.key))

    def finish(self) -> list[Unresolved]:
        """Return the places that may have permissions, but that no reader understood."""
        self._kubernetes.finish()
        self._lists.finish()
        strays = [
            Unresolved(one.place, "this looks like a permission, in a form that Warren doesn't read")
            for one in (*self._strays, *self._lists.strays)
            if id(one.value) not in self.contents.claimed and not one.is_base
        ]
        return [*strays, *self._ansible.includes]

    def _read_text(self, node: Node) -> None:
        text = node.text
        node.budget.spend(len(text) // 10)
        if _BASE64.fullmatch(text):
            try:
                text = decode_text(base64.b64decode(text))
            except ValueError:
                # A password or a key.
                return
        if text.lstrip().startswith("{") and re.search(r'"(?:topic_)?permissions"\s*:\s*\[', text):
            try:
                self.read(node.embed(parse_json(text)))
            except FileError as error:
                advice = f" The file is a template. {RENDER_FIRST}" if PLACEHOLDER.search(text) else ""
                raise FileError(f"In the embedded definitions: {error}{advice}") from None
        elif _PERMISSION_TEXT.search(text):
            self._strays.append(node)
