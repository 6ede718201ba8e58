"""`manage.py user`: people from the command line, also for those who have locked themselves out."""

from __future__ import annotations

from typing import Any

from django.core.exceptions import ValidationError
from django.core.management.base import CommandError, CommandParser

from dashboard.accounts.audit import ActRefusedError, by_command
from dashboard.accounts.models import Power, Role, User
from dashboard.accounts.words import grant_words, role_words
from dashboard.acting import people as acting
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import broker_named, on_prepared_tables, person, where_valid


class Command(WarrenCommand):
    """`add` and `password` print a temporary password alone on its line."""

    help = "List, add, deactivate and activate users, grant roles, and reset passwords."

    def add_arguments(self, parser: CommandParser) -> None:
        verbs = parser.add_subparsers(dest="verb", required=True)
        verbs.add_parser("list", help="list users and their grants")
        for verb, text in (
            ("add", "add a user and print a temporary password"),
            ("grant", "grant a role on a scope, replacing any existing role on that scope"),
        ):
            granting = verbs.add_parser(verb, help=text)
            granting.add_argument("username")
            granting.add_argument("--role", choices=Role.values, default=Role.VIEWER.value)
            granting.add_argument("--broker", help="a broker's name (default: all brokers)")
            granting.add_argument(
                "--vhosts", default="", help="a pattern that matches the whole vhost name, such as tenant-*"
            )
            granting.add_argument(
                "--may",
                default="",
                metavar="POWERS",
                help="comma-separated operator permissions: look (peek), replay, purge (messages), close (connections)",
            )
        for verb, text in (
            ("password", "print a new temporary password and unlock the account"),
            ("deactivate", "block a user from signing in"),
            ("activate", "reactivate a user"),
        ):
            verbs.add_parser(verb, help=text).add_argument("username")

    @on_prepared_tables()
    def handle(self, *_args: Any, **options: Any) -> None:
        verb = options["verb"]
        try:
            if verb == "list":
                self._list()
            elif verb in {"add", "grant"}:
                self._grant(options, new=verb == "add")
            elif verb == "password":
                self._password(person(options["username"]))
            else:
                self._active(person(options["username"]), active=verb == "activate")
        except ActRefusedError as error:
            raise CommandError(str(error)) from error

    def _list(self) -> None:
        for user in User.objects.order_by("username").prefetch_related("grants__broker"):
            words = "; ".join(grant_words(grant) for grant in user.grants.all()) or "no grants"
            self.stdout.write(f"{user.username}{'' if user.is_active else ' (deactivated)'}: {words}")

    def _grant(self, options: dict[str, Any], *, new: bool) -> None:
        username, role, pattern = options["username"], Role(options["role"]), options["vhosts"]
        broker = broker_named(options["broker"]) if options["broker"] else None
        if pattern and broker is None:
            raise CommandError("--vhosts requires --broker: a vhost pattern applies to one broker.")
        powers = _powers(options["may"], role)
        if new:
            _check_new(username)
            _, password = acting.add(by_command(), username, role, broker, pattern, powers, audited_on=broker)
            words = role_words(role, broker, pattern, powers)
            self.stderr.write(f"{username} is {words}. The password is temporary. {where_valid()}")
            self.stdout.write(password)
        else:
            words = acting.grant(by_command(), person(username), role, broker, pattern, powers)
            self.stdout.write(f"{username} is {words}.")

    def _password(self, user: User) -> None:
        password = acting.reset_password(by_command(), user)
        self.stderr.write(f"{user.username} is signed out everywhere. The new password is temporary. {where_valid()}")
        self.stdout.write(password)

    def _active(self, user: User, *, active: bool) -> None:
        change = acting.activate if active else acting.deactivate
        change(by_command(), user)
        self.stdout.write(f"{user.username} is {'active' if active else 'deactivated'}.")


def _check_new(username: str) -> None:
    try:
        User(username=username).clean_fields(exclude=["password"])
    except ValidationError as error:
        raise CommandError(" ".join(error.messages)) from error
    if User.objects.filter(username__iexact=username).exists():
        raise CommandError(f"There is already an account named {username}.")


def _powers(text: str, role: Role) -> frozenset[Power]:
    names = {name.strip() for name in text.split(",")} - {""}
    if unknown := sorted(names - set(Power.values)):
        raise CommandError(
            f"Unknown permission for --may: {unknown[0]}. Use a comma-separated list of look, replay, purge and close."
        )
    if names and role == Role.VIEWER:
        raise CommandError("--may requires --role operator: viewers can't work with messages.")
    return frozenset(map(Power, names))
