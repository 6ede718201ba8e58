"""People, what they may do where, their API tokens, and the trail of what was done."""

from __future__ import annotations

from collections.abc import Iterable
from typing import ClassVar

from django.contrib.auth.models import AbstractUser
from django.db import models

from brokers.registry.models import Broker


class Role(models.TextChoices):
    """What a grant lets a person do; each role may do all that the ones before it may.

    Roles compare by what they may do (viewer < operator < administrator), not by their letters.
    """

    VIEWER = "viewer", "Viewer"
    OPERATOR = "operator", "Operator"
    ADMINISTRATOR = "administrator", "Administrator"

    @property
    def level(self) -> int:
        """1 for viewer, 2 for operator, 3 for administrator."""
        return _LEVELS[self.value]

    def __lt__(self, other: str) -> bool:
        return self.level < _LEVELS[other]

    def __le__(self, other: str) -> bool:
        return self.level <= _LEVELS[other]

    def __gt__(self, other: str) -> bool:
        return self.level > _LEVELS[other]

    def __ge__(self, other: str) -> bool:
        return self.level >= _LEVELS[other]


_LEVELS: dict[str, int] = {"viewer": 1, "operator": 2, "administrator": 3}


class Power(models.TextChoices):
    """What a grant lets a person do with messages and clients, each switched on by itself.

    Administrators have all of them, operators those that are switched on, viewers none: each takes messages out of a
    queue or from a consumer, looking too, if only for a moment.
    """

    LOOK = "look", "Peek at messages"
    REPLAY = "replay", "Replay messages"
    PURGE = "purge", "Purge messages"
    CLOSE = "close", "Close connections"


class User(AbstractUser):
    """A person. Rights come from grants alone; Django's own staff flags and groups are not used."""

    # The password is a temporary one from an administrator: nothing else is shown until it is changed.
    must_change_password = models.BooleanField(default=False)
    # The password was printed at first start, or is a weak one from the environment: signing in says so.
    should_change_password = models.BooleanField(default=False)
    # Columns chosen for the list of queues, by their keys with commas between; empty: the usual ones.
    queue_columns = models.CharField(max_length=500, blank=True, default="", db_default="")
    # The token by which this request signed in, None for a browser's session. It bounds the person's rights.
    token: ApiToken | None = None


class Grant(models.Model):
    """A role on a scope: all brokers (no broker), one broker, or the vhosts of one broker that match a pattern.

    `vhost_pattern` is a glob over the whole vhost name (`*`, `?`, `[…]`), case-sensitive; empty means every vhost
    and the broker itself. The switches `may_…` count for operators only (see Power).
    """

    user = models.ForeignKey(User, on_delete=models.CASCADE, related_name="grants")
    role = models.CharField(max_length=13, choices=Role.choices)
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, blank=True, related_name="grants")
    vhost_pattern = models.CharField(max_length=255, blank=True, default="")
    may_look = models.BooleanField(default=False, db_default=False)
    may_replay = models.BooleanField(default=False, db_default=False)
    may_purge = models.BooleanField(default=False, db_default=False)
    may_close = models.BooleanField(default=False, db_default=False)
    created_at = models.DateTimeField(auto_now_add=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.CheckConstraint(
                name="grant_pattern_has_broker",
                condition=models.Q(broker__isnull=False) | models.Q(vhost_pattern=""),
            ),
        ]

    @property
    def powers(self) -> frozenset[Power]:
        """The switches that are on, whatever the role."""
        return frozenset(power for power in Power if getattr(self, f"may_{power.value}"))

    @powers.setter
    def powers(self, powers: Iterable[Power]) -> None:
        on = frozenset(powers)
        for power in Power:
            setattr(self, f"may_{power.value}", power in on)


class ApiToken(models.Model):
    """A bearer token of a person, kept as a hash. `prefix` (its first letters) tells tokens apart on pages.

    It gives its person's rights, up to `role`, and with a `broker` on that one alone.
    """

    user = models.ForeignKey(User, on_delete=models.CASCADE, related_name="api_tokens")
    name = models.CharField(max_length=80)
    prefix = models.CharField(max_length=12)
    digest = models.CharField(max_length=64, unique=True)
    created_at = models.DateTimeField(auto_now_add=True)
    last_used_at = models.DateTimeField(null=True)
    expires_at = models.DateTimeField(null=True)
    role = models.CharField(
        max_length=13, choices=Role.choices, default=Role.ADMINISTRATOR, db_default=Role.ADMINISTRATOR.value
    )
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, related_name="api_tokens")
    # An AI assistant may use it to replay and purge messages, where the person may.
    assistants_act = models.BooleanField(default=False, db_default=False)

    @property
    def limit(self) -> str:
        """How the token differs from its person's rights, in words: `read-only on shop`; empty where it doesn't."""
        most = {Role.VIEWER.value: "read-only", Role.OPERATOR.value: "up to operator"}.get(self.role, "")
        scope = f"{most or 'all permissions'} on {self.broker.name}" if self.broker else most
        return ", ".join(filter(None, (scope, "AI assistant actions allowed" if self.assistants_act else "")))


class Pin(models.Model):
    """A member's favorite queue or exchange, or a saved view: a page's URL under a name.

    `broker` and `vhost` decide who may see the pin. A view of all brokers or all vhosts leaves them empty.
    """

    class Kind(models.TextChoices):
        """What is pinned. The values are also the names of the icons."""

        QUEUE = "queue"
        EXCHANGE = "exchange"
        VIEW = "view"

    user = models.ForeignKey(User, on_delete=models.CASCADE, related_name="pins")
    kind = models.CharField(max_length=10, choices=Kind.choices)
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, related_name="pins")
    vhost = models.CharField(max_length=255, blank=True, default="")
    name = models.CharField(max_length=255, blank=True)
    # The local path and query string of a saved view.
    path = models.TextField(blank=True, default="")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(
                name="pin_once_per_object",
                fields=["user", "kind", "broker", "vhost", "name"],
                condition=~models.Q(kind="view"),
            ),
            models.UniqueConstraint(name="pin_view_name", fields=["user", "name"], condition=models.Q(kind="view")),
        ]


class AuditEntry(models.Model):
    """One act: its intent, written before it is done, and its outcome, written after.

    An entry whose outcome is still empty is an act that was cut off: what became of it is in doubt.
    """

    at = models.DateTimeField(auto_now_add=True)
    # The person as they were called then; the row outlives the person.
    user = models.ForeignKey(User, on_delete=models.SET_NULL, null=True, related_name="audit_entries")
    who = models.CharField(max_length=150)
    via = models.CharField(max_length=10)  # page, api, command, start
    action = models.CharField(max_length=60)  # broker.add, user.grant, …
    broker_name = models.CharField(max_length=80, blank=True, default="")
    broker = models.ForeignKey(Broker, on_delete=models.SET_NULL, null=True, related_name="audit_entries")
    vhost = models.CharField(max_length=255, blank=True, default="")
    subject = models.CharField(max_length=255, blank=True, default="")
    intent = models.JSONField(default=dict)
    outcome = models.CharField(max_length=10, blank=True, default="")  # done, refused, failed
    sentence = models.TextField(blank=True, default="")
    finished_at = models.DateTimeField(null=True)
    address = models.GenericIPAddressField(null=True)

    class Meta:
        ordering: ClassVar[list[str]] = ["-id"]


class AuditStep(models.Model):
    """One call to a broker within an audited action. It is written before the call is made, and kept for 30 days."""

    class State(models.TextChoices):
        """What became of the call. `started` without a running process means that Warren was interrupted."""

        STARTED = "started"
        DONE = "done"
        GONE = "gone"
        FAILED = "failed"
        UNKNOWN = "unknown"

    entry = models.ForeignKey(AuditEntry, on_delete=models.CASCADE, related_name="steps")
    position = models.PositiveIntegerField()
    created_at = models.DateTimeField(auto_now_add=True, db_index=True)
    subject = models.CharField(max_length=255)
    state = models.CharField(max_length=10, choices=State.choices, default=State.STARTED)
    problem = models.TextField(blank=True, default="")
    # Null if the number is unknown.
    deleted_messages = models.BigIntegerField(null=True, default=0)
    # The steps that undo it, encrypted because URIs have passwords. Empty if there are none.
    sealed_undo = models.BinaryField(default=b"")

    class Meta:
        ordering: ClassVar[list[str]] = ["entry_id", "position"]
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["entry", "position"], name="audit_step_position")
        ]


class RightsEpoch(models.Model):
    """One row whose value grows whenever anybody's rights, password or activity change; live sockets look at it."""

    value = models.PositiveBigIntegerField(default=0)
