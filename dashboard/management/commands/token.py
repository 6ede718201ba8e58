"""`warren token`: creates, lists and revokes API tokens."""

from datetime import timedelta
from typing import Any

from django.core.management.base import CommandError

from brokers.core import clock
from dashboard.accounts import tokens
from dashboard.accounts.actions import members as people
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.accounts.models import ApiToken, Role, User
from dashboard.install.backup.access_merge import find_rolled_back_tokens
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import (
    describe_current_installation,
    find_team_by_name,
    get_broker_by_name,
    get_user_by_name,
    use_database,
)


class Command(WarrenCommand):
    @use_database()
    def handle(self, *_args: Any, **options: Any) -> None:
        if options["verb"] == "create":
            self._create_token(get_user_by_name(options["user"]), options)
        elif options["verb"] == "list":
            self._list_tokens(get_user_by_name(options["user"]) if options["user"] else None)
        else:
            self._revoke_token(options["token"])

    def _create_token(self, user: User, options: dict[str, Any]) -> None:
        name, days, allow_message_loss = options["name"], options["days"], options["allow_message_loss"]
        broker = get_broker_by_name(options["broker"]) if options["broker"] else None
        limits = Role(options["role"]), broker, find_team_by_name(options["team"])
        if days < 0:
            raise CommandError(f"--days is {days}; it must be 0 or more.")
        if not user.is_active:
            raise CommandError(f"{user.username} is deactivated, so their token would not work.")
        try:
            expires = clock.now() + timedelta(days=days) if days else None
        except OverflowError as error:
            raise CommandError(f"--days is {days}; the token would expire after the year 9999.") from error
        intent = tokens.build_token_audit_details(name, expires, *limits, allow_message_loss=allow_message_loss)
        with act(
            get_command_line_actor(), "user.api_token.create", needs=None, subject=user.username, intent=intent
        ) as done:
            text, row = tokens.create_token(user, name, expires, *limits, allow_message_loss=allow_message_loss)
            done.detail = f"The token begins with {row.prefix}."
        self.stderr.write(describe_current_installation())
        self.stdout.write(text)

    def _list_tokens(self, user: User | None) -> None:
        rows = ApiToken.objects.select_related("user", "broker").order_by("user__username", "id")
        for row in rows.filter(user=user) if user else rows:
            used = f"used {row.last_used_at:%Y-%m-%d %H:%M} UTC" if row.last_used_at else "never used"
            until = f"until {row.expires_at:%Y-%m-%d %H:%M} UTC" if row.expires_at else "until revoked"
            self.stdout.write(
                f"{row.prefix}…  {row.user.username}  {row.name}  {used}  {until}  {row.restrictions_label}".rstrip()
            )

    def _revoke_token(self, text: str) -> None:
        rows = ApiToken.objects.select_related("user")
        matches = list(rows.filter(digest=tokens.hash_token(text)) or rows.filter(prefix=text.rstrip("…")))
        if not matches:
            self._revoke_rolled_back_token(text)
            return
        if len(matches) > 1:
            raise CommandError(f"{len(matches)} tokens start with these characters. Enter the whole token.")
        row = matches[0]
        people.revoke_token(get_command_line_actor(), row)
        self.stdout.write(f"Revoked {row.user.username}'s token {row.prefix}…")

    def _revoke_rolled_back_token(self, text: str) -> None:
        if not (matches := find_rolled_back_tokens(text)):
            raise CommandError("No token matches.")
        for row, item in matches:
            with act(get_command_line_actor(), "user.api_token.revoke", needs=None, subject=item.subject) as done:
                row.delete()
                done.detail = f"Revoked {item.label}, which a restore had removed. No backup will bring it back."
            self.stdout.write(done.detail)
