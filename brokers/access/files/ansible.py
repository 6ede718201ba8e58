"""Reads the tasks of Ansible's RabbitMQ modules. It evaluates no variable, loop or condition."""

import re
from dataclasses import replace
from typing import Final

from brokers.access.files.contents import Contents, Unknown, Unresolved, explain
from brokers.access.files.nodes import Node
from brokers.rabbitmq.permissions.findings import PERMISSIONS

_MODULE: Final = re.compile(r"(?:\w+\.\w+\.)?rabbitmq_(user|queue|exchange)")
# One `key=value` argument. Spaces are allowed in quotes and placeholders.
_ARGUMENT: Final = re.compile(r"""\s*+(\w++)=(?:"([^"]*+)"|'([^']*+)'|(?!["'])((?:\{\{[^{}]*+\}\}|\S)*+))(?=\s|$)""")
_DENY: Final = "^$"
_CONDITIONS: Final = "Tasks are read as if their `when` conditions were true."
_INCLUDES: Final = re.compile(r"(?:[\w.]+\.)?(?:include|(?:include|import)_(?:tasks|role|playbook))")
# Plays and tasks are at the top level, or in these lists.
_TASK_PATH: Final = re.compile(r"(?:\.\w*tasks)?\[\d+\](?:\.(?:\w*tasks|handlers|block|rescue|always)\[\d+\])*")


class AnsibleReader:
    def __init__(self, contents: Contents) -> None:
        self._contents = contents
        # The users and vhosts whose permissions are only the module's defaults, which a later task may replace.
        self._defaults: set[tuple[str, str]] = set()
        self.includes: list[Unresolved] = []
        self._vhost: str | Unknown = "/"

    def read(self, task: Node) -> bool:
        """Return whether a mapping is a task of a RabbitMQ module."""
        if not task.path.endswith("]"):
            return False
        has_roles = is_play(task) and task.get("roles").value
        if has_roles or (_TASK_PATH.fullmatch(task.path) and any(map(_INCLUDES.fullmatch, task.fields))):
            self.includes.append(Unresolved(task.place, "Warren doesn't read included tasks and roles"))
        if any("rabbitmq" in module for module in task.get("module_defaults").fields):
            self._vhost = Unknown("may come from module_defaults")
        if "when" in task.fields and "block" in task.fields:
            self._contents.assumptions.add(_CONDITIONS)
        found = _find_module(task)
        if found is None:
            return False
        kind, arguments = found
        if "when" in task.fields:
            self._contents.assumptions.add(_CONDITIONS)
        state = arguments.fields.get("state", "present")
        if not arguments.fields or explain(state):
            reason = f"state {explain(state)}" if arguments.fields else "the task's arguments can't be read"
            self._contents.unresolved.append(Unresolved(arguments.place, reason, grants=kind == "user"))
        elif kind == "user":
            self._read_user(arguments, is_absent=state == "absent")
        elif state != "absent":
            fields = arguments.fields
            exchange_type = arguments.get("exchange_type", "type").value
            self._contents.add_object(
                task.place, kind, fields.get("name"), fields.get("vhost", self._vhost), exchange_type
            )
        return True

    def _read_user(self, arguments: Node, *, is_absent: bool) -> None:
        contents, user = self._contents, arguments.get("user", "username", "name").value
        if is_absent:
            self._remove_user(arguments.place, user)
            return
        contents.add_user(arguments.place, user, arguments.fields.get("tags"))
        for entry in list(arguments.get("permissions").iter_entries()) or [arguments]:
            self._read_permission(arguments.place, user, entry, PERMISSIONS)
        for entry in arguments.get("topic_permissions").iter_entries():
            self._read_permission(arguments.place, user, entry, ("write", "read"))

    def _read_permission(self, place: str, user: object, entry: Node, names: tuple[str, ...]) -> None:
        contents, vhost = self._contents, entry.fields.get("vhost", self._vhost)
        if not entry.fields:
            known = None if explain(user) else str(user)
            contents.unresolved.append(
                Unresolved(place, f"a permission {explain(entry.value) or 'has no fields'}", known)
            )
            return
        contents.claim(entry.value)
        given = {name: entry.get(f"{name}_priv", name).value for name in names}
        values = {name: _DENY if pattern is None else pattern for name, pattern in given.items()}
        key = ("" if explain(user) else str(user), "" if explain(vhost) else str(vhost))
        if "configure" not in names:
            values["exchange"] = entry.fields.get("exchange", "amq.topic")
        elif key in self._defaults:
            contents.rows.pop(key, None)
            self._defaults.remove(key)
        if "configure" in names and all(one == _DENY for one in values.values()):
            self._defaults.add(key)
        contents.add_permission(place, user, vhost, values)

    def _remove_user(self, place: str, user: object) -> None:
        contents = self._contents
        if why := explain(user):
            contents.unresolved.append(Unresolved(place, f"the user to delete {why}", grants=False))
        elif user in contents.tags:
            contents.unresolved.append(Unresolved(place, f"this deletes {user}, which an earlier task adds", str(user)))


def is_play(node: Node) -> bool:
    return "hosts" in node.fields and bool(_TASK_PATH.fullmatch(node.path))


def _find_module(task: Node) -> tuple[str, Node] | None:
    """Return the kind of object that a task manages, and its arguments in any of Ansible's forms."""
    calls = [(key, task.get(key)) for key in task.fields if _MODULE.fullmatch(key)]
    if action := task.get("action", "local_action").value:
        name, _, rest = action.strip().partition(" ") if isinstance(action, str) else ("", "", "")
        call = task.get("action", "local_action")
        calls.append((name, replace(call, value=rest)) if name else (call.get("module").text, call))
    for name, call in calls:
        module, extra = _MODULE.fullmatch(name), task.get("args")
        # A loop's item can have a field with a module's name.
        if module and (call.fields or extra.value or "=" in call.text or explain(call.text)):
            given = call.fields or _split_arguments(call.text)
            value = {} if given is None or extra.text else extra.fields | given
            return module[1], replace(call, value=value, line=task.line)
    return None


def _split_arguments(text: str) -> dict[str, str] | None:
    arguments, position, end = {}, 0, len(text.rstrip())
    while position < end:
        match = _ARGUMENT.match(text, position)
        if match is None:
            return None
        # Ansible turns a doubled backslash into one.
        arguments[match[1]] = (match[2] or match[3] or match[4] or "").replace("\\\\", "\\")
        position = match.end()
    return arguments
