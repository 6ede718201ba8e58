"""Creates the first administrator when Warren starts without any users."""

from dataclasses import dataclass

from django.contrib.auth.password_validation import validate_password
from django.core.exceptions import ValidationError
from django.db import IntegrityError, transaction

from dashboard.accounts.audit import ActionRefusedError, act, get_startup_actor
from dashboard.accounts.models import Grant, Role, User
from dashboard.accounts.passwords import generate_password
from dashboard.core.config import environment as env

USERNAME = "admin"


@dataclass(frozen=True, slots=True)
class FirstAdmin:
    """The credentials of the first administrator account. `password` is set only if Warren generated it."""

    username: str
    password: str | None

    def __repr__(self) -> str:
        return f"FirstAdmin({self.username})"


def create_first_admin() -> FirstAdmin | None:
    """Create the first administrator, named `admin`. If any user already exists, do nothing and return None.

    The password is taken from WARREN_ADMIN_PASSWORD, or generated if that is unset. The caller should print a generated
    password. That output often reaches a log, so the password is temporary. A weak configured one only gets a warning.

    Several processes can safely call this at once.
    """
    if User.objects.exists():
        return None
    configured = env.get_text("WARREN_ADMIN_PASSWORD")
    password = configured or generate_password()
    intent = {"grant": "administrator on all brokers"}
    try:
        with act(get_startup_actor(), "user.add", needs=None, subject=USERNAME, intent=intent):
            _create_admin_user(password, is_generated=not configured)
    except ActionRefusedError:
        return None
    return FirstAdmin(USERNAME, None if configured else password)


def _create_admin_user(password: str, *, is_generated: bool) -> None:
    try:
        with transaction.atomic():
            is_weak = not is_generated and not _is_strong_password(password)
            user = User(username=USERNAME, must_change_password=is_generated, should_change_password=is_weak)
            user.set_password(password)
            user.save()
            Grant.objects.create(user=user, role=Role.ADMINISTRATOR)
    except IntegrityError as error:
        raise ActionRefusedError("Another process created the first administrator at the same time.") from error


def _is_strong_password(password: str) -> bool:
    try:
        validate_password(password, User(username=USERNAME))
    except ValidationError:
        return False
    return True
