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
    password to the terminal and must never log it. If the password is generated or weak, the administrator is asked to
    change it after signing in.

    Several processes can safely call this at once.
    """
    if User.objects.exists():
        return None
    configured = env.get_text("WARREN_ADMIN_PASSWORD")
    password = configured or generate_password()
    intent = {"grant": "administrator on all brokers"}
    try:
        with act(get_startup_actor(), "user.add", needs=None, subject=USERNAME, intent=intent):
            _create_admin_user(password, should_change=not configured or not _is_strong_password(configured))
    except ActionRefusedError:
        return None
    return FirstAdmin(USERNAME, None if configured else password)


def _create_admin_user(password: str, *, should_change: bool) -> None:
    try:
        with transaction.atomic():
            user = User(username=USERNAME, should_change_password=should_change)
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
