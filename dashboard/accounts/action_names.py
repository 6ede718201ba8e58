"""Matches audit log entries under all of an action's names. Stored entries are never rewritten."""

from typing import Final

from django.db.models import Q

# Other names in stored entries and from the gateway, with the main name of the same action.
ALIASES: Final = {
    "letters.purge": "queue.purge",
    "letters.take": "letters.archive",
    "messages.publish": "letters.publish",
    "alert.acknowledge": "problem.acknowledge",
    "advice.dismiss": "alert.silence",
    "advice.show_again": "alert.unsilence",
    "parameter.clear": "parameter.delete",
    "global_parameter.clear": "global_parameter.delete",
}
# A stored entry can name these actions as a replay with a special target.
_REPLAY_TARGETS: Final = {"letters.delete": "deleted", "letters.archive": "the inbox"}


def get_main_name(action: str) -> str:
    return ALIASES.get(action, action)


def build_action_filter(pattern: str) -> Q:
    """Match the entries of an action. A pattern that ends in `*` is a prefix."""
    if pattern.endswith("*"):
        condition = Q(action__startswith=pattern[:-1])
        names = [name for name in (*ALIASES, *ALIASES.values(), *_REPLAY_TARGETS) if name.startswith(pattern[:-1])]
    else:
        condition, names = Q(), [pattern]
    wanted = set(map(get_main_name, names))
    condition |= Q(action__in=wanted | {alias for alias, name in ALIASES.items() if name in wanted})
    for name in wanted & _REPLAY_TARGETS.keys():
        condition |= Q(action="letters.replay", intent__to=_REPLAY_TARGETS[name])
    return condition
