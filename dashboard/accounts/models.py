"""Models for users, grants, API tokens and the audit log."""

from collections.abc import Iterable
from typing import ClassVar

from django.contrib.auth.models import AbstractUser
from django.db import models

from brokers.core import clock
from brokers.registry.models import Broker
from brokers.teams.models import Team


class Role(models.TextChoices):
    """The role that a grant gives. Roles compare by rank, not alphabetically, and each includes the lower ones."""

    VIEWER = "viewer", "Viewer"
    OPERATOR = "operator", "Operator"
    ADMINISTRATOR = "administrator", "Administrator"

    @property
    def level(self) -> int:
        """The role's rank: 1 for viewer, 2 for operator, 3 for administrator."""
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


class Permission(models.TextChoices):
    """The optional permissions on messages and connections, such as peeking and purging.

    Administrators have all of these permissions. Operators have only the ones enabled on their grant. Viewers have
    none, not even peeking, because a peek briefly takes messages out of the queue.
    """

    PEEK = "look", "Peek at messages"
    REPLAY = "replay", "Replay messages"
    PURGE = "purge", "Purge messages"
    CLOSE = "close", "Close connections"
    REVEAL = "reveal", "Reveal masked data"

    @property
    def grant_field(self) -> str:
        """The name of the `Grant` field that enables this permission."""
        return f"may_{self.name.lower()}"


class User(AbstractUser):
    """A Warren user. Permissions come only from grants. Django's staff flags and groups are not used."""

    class Kind(models.TextChoices):
        """How the member authenticates. Only local accounts have a password and a second factor."""

        LOCAL = "local", "Password"
        OIDC = "oidc", "Single sign-on"
        PROXY = "proxy", "Proxy"
        SERVICE = "service", "Service account"

    kind = models.CharField(max_length=10, choices=Kind.choices, default=Kind.LOCAL, db_default=Kind.LOCAL.value)
    # Single sign-on only: sessions and API tokens stop working at this time, unless the provider confirms the account
    # again.
    access_expires_at = models.DateTimeField(null=True, blank=True)
    # The password is temporary. The user must change it before seeing any other page.
    must_change_password = models.BooleanField(default=False)
    # The first password is weak, or an earlier release printed it. Signing in shows a warning.
    should_change_password = models.BooleanField(default=False)
    # Comma-separated keys of the columns in the queue list. Empty means the default columns.
    queue_columns = models.CharField(max_length=500, blank=True, default="", db_default="")
    # The API token that authenticated this request and limits the user's permissions. None for a browser session.
    token: ApiToken | None = None

    @property
    def is_local(self) -> bool:
        """Whether the member signs in with a password that Warren stores."""
        return self.kind == self.Kind.LOCAL

    @property
    def has_access_expired(self) -> bool:
        """Whether single sign-on access has ended. If so, sessions and API tokens don't work until the next sign-in."""
        return self.access_expires_at is not None and self.access_expires_at <= clock.now()


class Grant(models.Model):
    """Gives a user a role on all brokers, on one broker, or on some of a broker's vhosts.

    `vhost_pattern` selects the vhosts. It is a case-sensitive glob that must match the whole name. If it is empty, the
    role applies to the whole broker. With a `team`, the user is an operator of that team's queues, and a viewer of the
    rest.

    The `may_…` fields enable optional permissions, and have an effect only if the role is operator.
    """

    user = models.ForeignKey(User, on_delete=models.CASCADE, related_name="grants")
    role = models.CharField(max_length=13, choices=Role.choices)
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, blank=True, related_name="grants")
    vhost_pattern = models.CharField(max_length=255, blank=True, default="")
    team = models.ForeignKey(Team, on_delete=models.CASCADE, null=True, blank=True, related_name="grants")
    may_peek = models.BooleanField(default=False, db_default=False, db_column="may_look")
    may_replay = models.BooleanField(default=False, db_default=False)
    may_purge = models.BooleanField(default=False, db_default=False)
    may_close = models.BooleanField(default=False, db_default=False)
    may_reveal = models.BooleanField(default=False, db_default=False)
    # The single sign-on group that the grant comes from. Empty if an administrator assigned it directly.
    group = models.CharField(max_length=255, blank=True, default="", db_default="")
    created_at = models.DateTimeField(auto_now_add=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.CheckConstraint(
                name="grant_pattern_has_broker",
                condition=models.Q(broker__isnull=False) | models.Q(vhost_pattern=""),
            ),
        ]

    @property
    def extra_permissions(self) -> frozenset[Permission]:
        """The optional permissions whose `may_…` field is set, regardless of the grant's role."""
        return frozenset(permission for permission in Permission if getattr(self, permission.grant_field))

    @extra_permissions.setter
    def extra_permissions(self, permissions: Iterable[Permission]) -> None:
        on = frozenset(permissions)
        for permission in Permission:
            setattr(self, permission.grant_field, permission in on)


class ApiToken(models.Model):
    """A user's API token. Only a hash and the first few characters (`prefix`, for display) are stored.

    A token has its owner's permissions, but never more than `role` allows. If `broker` is set, the token works only for
    that broker. If `team` is set, the token is at most an operator of that team's queues, and a viewer of the rest.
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
    team = models.ForeignKey(Team, on_delete=models.CASCADE, null=True, related_name="api_tokens")
    # Whether an AI assistant may use the token to replay and purge messages, if the owner has those permissions.
    assistants_act = models.BooleanField(default=False, db_default=False)
    # Whether gateway requests may destroy messages as a side effect. RabbitMQ's tools can't confirm a single request.
    allow_message_loss = models.BooleanField(default=False, db_default=False)

    @property
    def has_expired(self) -> bool:
        return self.expires_at is not None and self.expires_at <= clock.now()

    @property
    def restrictions_label(self) -> str:
        """A description of the token's restrictions, such as `read-only on shop`. Empty if it has none."""
        most = {Role.VIEWER.value: "read-only", Role.OPERATOR.value: "up to operator"}.get(self.role, "")
        scope = f"{most or 'all permissions'} on {self.broker.name}" if self.broker else most
        team = f"queues of team {self.team.name}" if self.team else ""
        assistants = "AI assistant actions allowed" if self.assistants_act else ""
        loss = "gateway message loss allowed" if self.allow_message_loss else ""
        return ", ".join(filter(None, (scope, team, assistants, loss)))


class Invitation(models.Model):
    """A single-use link with which a member chooses their password. Only a hash of the link's secret is stored."""

    user = models.OneToOneField(User, on_delete=models.CASCADE, related_name="invitation")
    digest = models.CharField(max_length=64, unique=True)
    expires_at = models.DateTimeField()


class Pin(models.Model):
    """A queue, exchange or page that a member has bookmarked.

    The bookmark is shown only while the member has access to its `broker` and `vhost`. These fields are empty for a
    page that covers all brokers or all vhosts.
    """

    class Kind(models.TextChoices):
        """The type of the pinned item. The values are also icon names."""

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


# Audit entries that were never forwarded, or that have changed since.
NOT_FORWARDED = (
    models.Q(forwarded_version__isnull=True)
    | models.Q(forwarded_version__lt=models.F("finished_at"))
    | models.Q(forwarded_version__gt=models.F("finished_at"))
)


class AuditEntry(models.Model):
    """An audit log entry.

    The entry is created before its action runs, and the outcome is added afterward. If the outcome is empty, the action
    is still running or was interrupted.
    """

    at = models.DateTimeField(auto_now_add=True)
    # The entry outlives the user, so `who` stores the username at the time of the action.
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
    detail = models.TextField(blank=True, default="", db_column="sentence")
    finished_at = models.DateTimeField(null=True)
    address = models.GenericIPAddressField(null=True)
    # `finished_at`, or else `at`, as it was when the entry was last forwarded.
    forwarded_version = models.DateTimeField(null=True)

    class Meta:
        ordering: ClassVar[list[str]] = ["-id"]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["at"], name="audit_entry_at"),
            models.Index(fields=["broker", "at"], name="audit_entry_broker_at"),
            models.Index(fields=["id"], name="audit_entry_not_forwarded", condition=NOT_FORWARDED),
            models.Index(fields=["subject", "at"], name="audit_entry_subject"),
            models.Index(fields=["action", "at"], name="audit_entry_action"),
            models.Index(fields=["who"], name="audit_entry_who"),
            models.Index(fields=["broker_name"], name="audit_entry_broker_name"),
        ]


class AuditStep(models.Model):
    """A request to a broker during an audited action. It is recorded before it is sent, and kept for 30 days."""

    class State(models.TextChoices):
        """The result of a request to the broker. It stays `started` if Warren was interrupted."""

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
    """One row that counts permission, password and status changes. WebSockets poll it to reload permissions."""

    value = models.PositiveBigIntegerField(default=0)


class AuditChange(models.Model):
    """The old and new values of the fields that an audited action changed on one object.

    `before` is null if the object was created, and `after` is null if it was deleted.
    """

    entry = models.ForeignKey(AuditEntry, on_delete=models.CASCADE, related_name="changes")
    # Empty if the object is the entry's subject.
    subject = models.CharField(max_length=255, blank=True, default="")
    before = models.JSONField(null=True)
    after = models.JSONField(null=True)

    class Meta:
        # The table and its migrations belong to this app.
        app_label = "audit_log"
        ordering: ClassVar[list[str]] = ["id"]
