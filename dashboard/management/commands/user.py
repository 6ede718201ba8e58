"""`warren user`: manages users from the command line, even if all administrators are locked out."""

from typing import Any

from django.core.exceptions import ValidationError
from django.core.management.base import CommandError

from dashboard.accounts.actions import members as acting
from dashboard.accounts.audit import ActionRefusedError, get_command_line_actor
from dashboard.accounts.grant_labels import describe_grant, describe_invalid_team_limit, describe_role
from dashboard.accounts.models import Permission, Role, User
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import (
    describe_current_installation,
    find_team_by_name,
    get_broker_by_name,
    get_user_by_name,
    use_database,
)


class Command(WarrenCommand):
    """Manages users. The `add` and `password` subcommands print a temporary password on its own line."""

    @use_database()
    def handle(self, *_args: Any, **options: Any) -> None:
        verb = options["verb"]
        try:
            if verb == "list":
                self._list_users()
            elif verb in {"add", "grant"}:
                self._grant_role(options, new=verb == "add")
            elif verb == "password":
                self._reset_password(get_user_by_name(options["username"]))
            else:
                self._set_user_active(get_user_by_name(options["username"]), active=verb == "activate")
        except ActionRefusedError as error:
            raise CommandError(str(error)) from error

    def _list_users(self) -> None:
        for user in User.objects.order_by("username").prefetch_related("grants__broker"):
            words = "; ".join(describe_grant(grant) for grant in user.grants.all()) or "no grants"
            self.stdout.write(f"{user.username}{'' if user.is_active else ' (deactivated)'}: {words}")

    def _grant_role(self, options: dict[str, Any], *, new: bool) -> None:
        username, role, pattern = options["username"], Role(options["role"]), options["vhosts"]
        broker = get_broker_by_name(options["broker"]) if options["broker"] else None
        if pattern and broker is None:
            raise CommandError("--vhosts requires --broker: a vhost pattern applies to one broker.")
        permissions = _parse_permissions(options["may"], role)
        team = find_team_by_name(options["team"])
        if team and (error := describe_invalid_team_limit(role, permissions)):
            raise CommandError(error)
        grant = role, broker, pattern, permissions, team
        words = describe_role(*grant)
        actor = get_command_line_actor()
        if not new:
            acting.grant_role(actor, get_user_by_name(username), *grant)
            self.stdout.write(f"{username} is {words}.")
            return
        _validate_new_username(username)
        if options["service"]:
            acting.add_member(actor, username, *grant, credential=acting.Credential.SERVICE, audited_on=broker)
            self.stdout.write(f"The service account {username} is {words}.")
        else:
            _, password = acting.add_member(actor, username, *grant, audited_on=broker)
            self.stderr.write(f"{username} is {words}. The password is temporary. {describe_current_installation()}")
            self.stdout.write(password)

    def _reset_password(self, user: User) -> None:
        password = acting.reset_password(get_command_line_actor(), user)
        self.stderr.write(
            f"{user.username} is signed out everywhere. The new password is temporary. "
            f"{describe_current_installation()}"
        )
        self.stdout.write(password)

    def _set_user_active(self, user: User, *, active: bool) -> None:
        change = acting.activate_member if active else acting.deactivate_member
        change(get_command_line_actor(), user)
        self.stdout.write(f"{user.username} is {'active' if active else 'deactivated'}.")


def _validate_new_username(username: str) -> None:
    try:
        User(username=username).clean_fields(exclude=["password"])
    except ValidationError as error:
        raise CommandError(" ".join(error.messages)) from error
    if User.objects.filter(username__iexact=username).exists():
        raise CommandError(f"There is already an account named {username}.")


def _parse_permissions(text: str, role: Role) -> frozenset[Permission]:
    names = {name.strip() for name in text.split(",")} - {""}
    if unknown := sorted(names - set(Permission.values)):
        raise CommandError(
            f"Unknown permission for --may: {unknown[0]}. Use a comma-separated list of {', '.join(Permission.values)}."
        )
    if names and role == Role.VIEWER:
        raise CommandError("--may requires --role operator: viewers can't work with messages.")
    return frozenset(map(Permission, names))
