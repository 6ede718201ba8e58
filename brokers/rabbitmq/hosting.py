"""Detects hosting providers such as CloudAMQP, and builds instructions for permissions and plugins.

The instructions depend on the broker, because users of a hosted broker can't run rabbitmqctl.
"""

import re
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import build_grant_command, build_set_tags_command, quote_name, truncate_as_single_line

AMAZON_MQ: Final = "Amazon MQ"
CLOUDAMQP: Final = "CloudAMQP"
_PROVIDERS: Final = {
    CLOUDAMQP: re.compile(r".+\.cloudamqp\.com\.?"),
    AMAZON_MQ: re.compile(r".+\.mq\.[a-z0-9-]+\.(amazonaws\.com(\.cn)?|on\.aws)\.?"),
}
_NAMED_VHOSTS: Final = 5
NOT_ON_SHARED_PLANS: Final = "Shared hosting plans don't offer this tag."


def detect_hosting_provider(host: str) -> str:
    """Return the hosting provider that a host name belongs to, or an empty string."""
    return next((name for name, pattern in _PROVIDERS.items() if pattern.fullmatch(host)), "")


def describe_how_to_enable_plugins(provider: str, *plugins: str) -> str:
    """Return instructions for enabling plugins. `provider` is empty if the broker is not known to be hosted."""
    names = " and ".join(plugins)
    if provider == AMAZON_MQ:
        return f"Amazon MQ manages the broker's plugins, so you can't enable {names}."
    if provider:
        return f"On a dedicated plan, enable {names} in the {provider} console."
    return f"On every node, run: rabbitmq-plugins enable {' '.join(plugins)}"


def describe_how_to_enable_prometheus(provider: str) -> str:
    if provider == AMAZON_MQ:
        return "Amazon MQ manages the broker's plugins, and offers Prometheus with RabbitMQ 4.2 and later."
    return describe_how_to_enable_plugins(provider, "rabbitmq_prometheus")


class GrantMethod(Enum):
    """A way to change a RabbitMQ user's tags and permissions."""

    SHELL = auto()
    MANAGEMENT_UI = auto()
    TOKEN_SCOPES = auto()


def get_grant_method(user: Endpoint) -> GrantMethod:
    if user.uses_token:
        return GrantMethod.TOKEN_SCOPES
    return GrantMethod.MANAGEMENT_UI if detect_hosting_provider(user.host) else GrantMethod.SHELL


@dataclass(frozen=True, slots=True)
class Grant:
    """The tags and vhost permissions to grant to a RabbitMQ user."""

    user: str
    tags: tuple[str, ...] = ()
    current_tags: frozenset[str] = frozenset()
    vhosts: tuple[str, ...] = ()
    patterns: tuple[str, str, str] = ("", "", "")

    def build_rabbitmqctl_commands(self) -> tuple[str, ...]:
        tags = [build_set_tags_command(self.user, {*self.current_tags, *self.tags})] if self.tags else []
        return (*tags, *(build_grant_command(vhost, self.user, self.patterns) for vhost in self.vhosts))

    def build_instructions(self, where: GrantMethod) -> str:
        """Describe how to grant these permissions in the management UI or at the OAuth 2 provider."""
        if where is GrantMethod.TOKEN_SCOPES:
            return (
                f"At the OAuth 2 provider, add to the token's scopes: {' '.join(self._build_oauth_scopes())}. "
                "Replace “rabbitmq.” if the broker uses another scope prefix."
            )
        changes = [f"the {tag} tag" for tag in self.tags]
        if self.vhosts:
            more = len(self.vhosts) - _NAMED_VHOSTS
            names = ", ".join(quote_name(vhost, 60) for vhost in self.vhosts[:_NAMED_VHOSTS])
            configure, write, read = (pattern or "^$" for pattern in self.patterns)
            place = f"{names} and {more} more" if more > 0 else names
            changes.append(f"permissions in {place} (configure {configure}, write {write}, read {read})")
        return (
            "In the RabbitMQ management UI, an administrator can give "
            f"{truncate_as_single_line(self.user, 80) or 'the user'} "
            f"{' and '.join(changes)} under Admin › Users."
        )

    def _build_oauth_scopes(self) -> list[str]:
        scopes = [f"rabbitmq.tag:{tag}" for tag in self.tags]
        if self.vhosts:
            # Scopes have wildcards, not regular expressions. Any scope for a vhost lets the user list its objects.
            wildcards = {".*": "*", r"^warren\.": "warren.*"}
            pairs = zip(("configure", "write", "read"), self.patterns, strict=True)
            # Topic exchanges refuse a read or write scope without a third segment, which is the routing key.
            permissions = [
                f"rabbitmq.{name}:*/{wildcards[pattern]}{'' if name == 'configure' else '/*'}"
                for name, pattern in pairs
                if pattern
            ]
            scopes += permissions or ["rabbitmq.read:*/warren.none"]
        return scopes


def describe_how_to_grant_vhost_access(user: Endpoint, username: str, vhost: str) -> str:
    """Return instructions for letting a RabbitMQ user list a vhost's objects."""
    where = get_grant_method(user)
    if where is GrantMethod.SHELL:
        return f"Run {build_grant_command(vhost, username)}"
    return Grant(username, vhosts=(vhost,)).build_instructions(where)


def describe_how_to_add_tag(user: Endpoint, tag: str) -> str:
    where = get_grant_method(user)
    instructions = Grant(user.username, (tag,)).build_instructions(where)
    if where is GrantMethod.TOKEN_SCOPES:
        return instructions
    limit = f"{NOT_ON_SHARED_PLANS} " if tag in {"monitoring", "administrator"} else ""
    if where is GrantMethod.MANAGEMENT_UI:
        return limit + instructions
    command = build_set_tags_command(user.username, [tag])
    return f"{limit}If you administer the broker, append the user's current tags to this command and run it: {command}"
