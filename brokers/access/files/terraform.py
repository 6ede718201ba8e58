"""Reads the RabbitMQ provider's resources in a Terraform plan or state."""

from collections.abc import Iterator

from brokers.access.files.contents import Contents
from brokers.access.files.nodes import Node
from brokers.rabbitmq.permissions.findings import PERMISSIONS


def is_terraform(node: Node) -> bool:
    return "planned_values" in node.fields or (
        "terraform_version" in node.fields and bool(node.fields.keys() & {"values", "resources"})
    )


def read_terraform(node: Node, contents: Contents) -> Iterator[Node]:
    """Yield the attributes of other providers' resources, which can hold manifests or definitions."""
    root = node.get("planned_values", "values").get("root_module")
    for resource in _list_resources(root if root.value else node):
        kind = resource.get("type").text.removeprefix("rabbitmq_")
        instances = (one.get("attributes") for one in resource.get("instances").iter_children())
        for attributes in (*resource.get("values").iter_entries(), *instances):
            if resource.get("type").text.startswith("rabbitmq_"):
                _read_resource(resource.get("address").text or attributes.place, kind, attributes, contents)
            else:
                yield attributes


def _list_resources(module: Node) -> Iterator[Node]:
    yield from (one for one in module.get("resources").iter_children() if one.get("mode").text != "data")
    for child in module.get("child_modules").iter_children():
        yield from _list_resources(child)


def _read_resource(place: str, kind: str, attributes: Node, contents: Contents) -> None:
    """A plan leaves out the values that are known only after it is applied."""
    fields = attributes.fields
    if kind == "user":
        contents.add_user(place, fields.get("name"), fields.get("tags"))
    elif kind in {"queue", "exchange"}:
        settings = next(attributes.get("settings").iter_entries(), attributes)
        contents.add_object(place, kind, fields.get("name"), fields.get("vhost"), settings.fields.get("type"))
    elif kind in {"permissions", "topic_permissions"}:
        names = PERMISSIONS if kind == "permissions" else ("exchange", "write", "read")
        for entry in list(attributes.get("permissions").iter_entries()) or [attributes]:
            values = {name: entry.fields.get(name) for name in names}
            contents.add_permission(place, fields.get("user"), fields.get("vhost"), values)
