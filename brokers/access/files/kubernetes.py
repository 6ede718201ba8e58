"""Reads the resources of RabbitMQ's messaging topology operator."""

import base64
from collections import defaultdict
from typing import Final

from brokers.access.files.contents import Contents, Unknown
from brokers.access.files.nodes import Node
from brokers.rabbitmq.permissions.findings import PERMISSIONS

_KINDS: Final = ("User", "Permission", "TopicPermission", "Queue", "Exchange")


class KubernetesReader:
    """Resources refer to each other, so `finish` reads them once all are known."""

    def __init__(self, contents: Contents) -> None:
        self._contents = contents
        self._resources: list[Node] = []
        self._by_name: dict[tuple[str, str], dict[str, Node]] = defaultdict(dict)

    def read(self, resource: Node) -> bool:
        """Return whether a mapping is one of the operator's resources."""
        kind, version = resource.get("kind").text, resource.get("apiVersion").text or "rabbitmq.com/"
        is_own = kind in _KINDS and version.startswith("rabbitmq.com/") and "spec" in resource.fields
        if is_own or kind == "Secret":
            self._by_name[kind, resource.get("metadata").get("name").text][_get_namespace(resource)] = resource
        if is_own:
            self._resources.append(resource)
        return is_own

    def finish(self) -> None:
        for resource in self._resources:
            kind, spec = resource.get("kind").text, resource.get("spec").fields
            if kind == "User":
                self._contents.add_user(resource.place, self._find_username(resource), spec.get("tags"))
            elif kind in {"Queue", "Exchange"}:
                vhost = spec.get("vhost") or "/"
                self._contents.add_object(resource.place, kind.lower(), spec.get("name"), vhost, spec.get("type"))
            else:
                self._read_permission(resource, PERMISSIONS if kind == "Permission" else ("exchange", "write", "read"))

    def _read_permission(self, resource: Node, names: tuple[str, ...]) -> None:
        spec = resource.get("spec")
        user, reference = spec.fields.get("user"), spec.get("userReference").get("name").text
        if reference and not user:
            target = self._find("User", reference, resource)
            missing = Unknown(f"is named by the User {reference!r}, which isn't in the file", _label(reference))
            user = self._find_username(target) if target else missing
        given = spec.get("permissions")
        self._contents.claim(given.value)
        values = {name: None if given.text else given.fields.get(name, "") for name in names}
        self._contents.add_permission(resource.place, user, spec.fields.get("vhost"), values)

    def _find_username(self, user: Node) -> str | Unknown:
        label = _label(user.get("metadata").get("name").text)
        name = user.get("spec").get("importCredentialsSecret").get("name").text
        secret = self._find("Secret", name, user) if name else None
        found = user.get("status").get("username").text or (_read_username(secret) if secret else "")
        reason = f"is named by the Secret {name!r}, which isn't in the file" if name else "gets a generated name"
        return found or Unknown(f"has no name in the Secret {name!r}" if secret else reason, label)

    def _find(self, kind: str, name: str, referrer: Node) -> Node | None:
        namespace = _get_namespace(referrer)
        named = self._by_name[kind, name]
        # A tool such as Kustomize can add the namespace later.
        return named.get(namespace) or (named.get("") if namespace else next(iter(named.values()), None))


def _label(resource: str) -> str:
    return f"(User {resource})"


def _get_namespace(resource: Node) -> str:
    return resource.get("metadata").get("namespace").text


def _read_username(secret: Node) -> str:
    try:
        encoded = base64.b64decode(secret.get("data").get("username").text, validate=True).decode()
    except ValueError:
        # A placeholder, which leaves the name unresolved.
        encoded = ""
    return secret.get("stringData").get("username").text or encoded
