"""`manage.py token`: API tokens from the command line."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from django.core.management.base import CommandError, CommandParser
from django.utils import timezone

from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.audit import act, by_command
from dashboard.accounts.models import ApiToken, Role, User
from dashboard.acting import people
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named, on_prepared_tables, person, where_valid


class Command(WarrenCommand):
    """`create` prints the token alone on its line; `list` and `revoke` go by a token's first characters."""

    help = "Create, list and revoke API tokens."

    def add_arguments(self, parser: CommandParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        create = verbs.add_parser("create", help="create a token and print it on its own line")
        create.add_argument("--user", required=True)
        create.add_argument("--name", default="command line", help="what the token is for")
        create.add_argument("--days", type=int, default=0, help="days until the token expires; 0 for no expiration")
        create.add_argument(
            "--role",
            choices=Role.values,
            default=Role.ADMINISTRATOR.value,
            help="the token's highest role (viewer is read-only); a token never has more permissions than its owner",
        )
        create.add_argument("--broker", help="limit the token to this broker")
        listing = verbs.add_parser("list", help="list tokens by prefix")
        listing.add_argument("--user")
        revoke = verbs.add_parser("revoke", help="revoke a token")
        revoke.add_argument("token", help="the token, or the prefix that `list` shows")

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        if options["verb"] == "create":
            broker = broker_named(options["broker"]) if options["broker"] else None
            self._create(person(options["user"]), options["name"], options["days"], Role(options["role"]), broker)
        elif options["verb"] == "list":
            self._list(person(options["user"]) if options["user"] else None)
        else:
            self._revoke(options["token"])

    def _create(self, user: User, name: str, days: int, role: Role, broker: Broker | None) -> None:
        if days < 0:
            raise CommandError(f"--days is {days}; it must be 0 or more.")
        if not user.is_active:
            raise CommandError(f"{user.username} is deactivated, so their token would not work.")
        try:
            expires = timezone.now() + timedelta(days=days) if days else None
        except OverflowError as error:
            raise CommandError(f"--days is {days}; the token would expire after the year 9999.") from error
        intent = tokens.intent(name, expires, role, broker)
        with act(by_command(), "user.api_token.create", needs=None, subject=user.username, intent=intent) as done:
            text, row = tokens.create(user, name, expires, role, broker)
            done.sentence = f"The token begins with {row.prefix}."
        self.stderr.write(where_valid())
        self.stdout.write(text)

    def _list(self, user: User | None) -> None:
        rows = ApiToken.objects.select_related("user", "broker").order_by("user__username", "id")
        for row in rows.filter(user=user) if user else rows:
            used = f"used {row.last_used_at:%Y-%m-%d %H:%M} UTC" if row.last_used_at else "never used"
            until = f"until {row.expires_at:%Y-%m-%d %H:%M} UTC" if row.expires_at else "until revoked"
            self.stdout.write(f"{row.prefix}…  {row.user.username}  {row.name}  {used}  {until}  {row.limit}".rstrip())

    def _revoke(self, text: str) -> None:
        rows = ApiToken.objects.select_related("user")
        matches = list(rows.filter(digest=tokens.digest(text)) or rows.filter(prefix=text.rstrip("…")))
        if not matches:
            raise CommandError("No token matches.")
        if len(matches) > 1:
            raise CommandError(f"{len(matches)} tokens start with these characters. Enter the whole token.")
        row = matches[0]
        people.revoke_token(by_command(), row)
        self.stdout.write(f"Revoked {row.user.username}'s token {row.prefix}…")
