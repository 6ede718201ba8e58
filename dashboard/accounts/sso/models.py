"""External identities, and the mappings that turn their groups into roles and team memberships."""

from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker
from brokers.teams.models import Membership, Team
from dashboard.accounts.models import Permission, Role, User

PROXY_ISSUER = "proxy"
MAX_LENGTH = 255


class Identity(models.Model):
    """A member's account at the identity provider or proxy, uniquely identified by its issuer and subject."""

    user = models.OneToOneField(User, on_delete=models.CASCADE, related_name="identity")
    issuer = models.CharField(max_length=MAX_LENGTH)
    subject = models.CharField(max_length=MAX_LENGTH)
    groups = models.JSONField(default=list)
    # Whether the groups come from userinfo. If not, only an ID token can confirm them.
    groups_in_userinfo = models.BooleanField(default=False)
    sealed_refresh_token = models.BinaryField(default=b"")
    # When the provider last reported the groups, and when Warren last tried to fetch them.
    confirmed_at = models.DateTimeField()
    checked_at = models.DateTimeField()
    check_error = models.TextField(blank=True, default="")
    # The provider rejected the refresh token: the user was removed or disabled, or their session there ended.
    revoked = models.BooleanField(default=False)
    # When the refresh token last worked, and how many checks have failed in a row while other members' succeeded.
    refreshed_at = models.DateTimeField(null=True)
    isolated_failures = models.PositiveIntegerField(default=0, db_default=0)
    # When the provider last issued no refresh token although Warren asked for consent.
    consent_failed_at = models.DateTimeField(null=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["issuer", "subject"], name="one_identity_per_subject")
        ]


class GroupMapping(models.Model):
    """Maps a single sign-on group to a team, or to a role that can be limited to a broker, vhosts and a team."""

    group = models.CharField(max_length=MAX_LENGTH)
    role = models.CharField(max_length=13, choices=Role.choices, blank=True, default="")
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, blank=True, related_name="group_mappings")
    vhost_pattern = models.CharField(max_length=MAX_LENGTH, blank=True, default="")
    permissions = models.JSONField(default=list)
    team = models.ForeignKey(Team, on_delete=models.CASCADE, null=True, blank=True, related_name="group_mappings")

    class Meta:
        ordering: ClassVar[list[str]] = ["group", "id"]
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.CheckConstraint(
                name="mapping_has_role_or_team",
                condition=models.Q(role__in=["", "operator"], team__isnull=False)
                | (~models.Q(role="") & models.Q(team=None)),
            )
        ]

    @property
    def extra_permissions(self) -> frozenset[Permission]:
        """The permissions that this mapping grants. Empty unless the role is operator."""
        return frozenset(map(Permission, self.permissions))


class SyncedMembership(models.Model):
    """Marks a team membership that came from a group. Syncing never removes memberships that were added by hand."""

    membership = models.OneToOneField(Membership, on_delete=models.CASCADE, related_name="synced")
