"""Warren's settings. Everything that differs between installations comes from WARREN_* in the environment."""

import logging
import os
import re
from pathlib import Path

import dj_database_url
import plotly
from django.contrib.messages import constants as message_levels
from django.core.exceptions import ImproperlyConfigured

from brokers.core.outbound_proxy.config import OutboundProxy, configure_proxy
from brokers.notifications.channels.address_guard import Network, parse_networks
from dashboard.core.config import environment as env
from dashboard.core.config.audit_destination import Destination, parse_destination
from dashboard.core.config.data_folder import DATABASE, FILES_DIR, get_data_dir
from dashboard.core.config.redis_config import load_redis_config
from dashboard.core.config.secret_keys import derive_signing_key, load_keys
from dashboard.core.config.sso import load_sso_settings


def _read_base_path() -> str:
    value = env.get_text("WARREN_BASE_PATH").strip()
    segments = value.strip("/").split("/") if value.strip("/") else []
    if not all(re.fullmatch(r"[\w~-][\w.~-]*", segment, re.ASCII) for segment in segments):
        raise ImproperlyConfigured(
            f"WARREN_BASE_PATH is {value!r}; it must be a path such as /warren or /tools/warren, without a scheme or "
            "host. Use only letters, digits and -._~ between the slashes."
        )
    return "".join(f"/{segment}" for segment in segments)


def _read_allowed_notification_networks() -> tuple[Network, ...]:
    try:
        return parse_networks(env.get_text("WARREN_NOTIFY_NETWORKS"))
    except ValueError as error:
        raise ImproperlyConfigured(str(error)) from None


def _configure_outbound_proxy() -> OutboundProxy | None:
    try:
        return configure_proxy(
            env.get_text("WARREN_OUTBOUND_PROXY").strip(),
            env.get_text("WARREN_OUTBOUND_NO_PROXY"),
            env.get_text("WARREN_OUTBOUND_PROXY_DOMAINS"),
        )
    except ValueError as error:
        raise ImproperlyConfigured(str(error)) from None


def _read_audit_destination() -> Destination | None:
    try:
        return parse_destination(env.get_text("WARREN_AUDIT_FORWARD").strip())
    except ValueError as error:
        raise ImproperlyConfigured(f"WARREN_AUDIT_FORWARD is invalid. {error}") from None


def _read_log_level() -> str:
    name = env.get_text("WARREN_LOG_LEVEL", "INFO").strip().upper()
    if name not in logging.getLevelNamesMapping():
        raise ImproperlyConfigured(f"WARREN_LOG_LEVEL is {name!r}; it must be DEBUG, INFO, WARNING or ERROR.")
    return name


# Installation settings
WARREN_HOST = env.get_text("WARREN_HOST", "127.0.0.1")
WARREN_PORT = env.get_int("WARREN_PORT", 8000)
WARREN_BASE_PATH = _read_base_path()
WARREN_DATA_DIR = get_data_dir()
WARREN_REDIS = load_redis_config()
# The number of reverse proxies whose X-Forwarded-For header is trusted.
WARREN_PROXIES = env.get_int("WARREN_PROXIES", 0)
# Set by the demo command.
WARREN_DEMO = env.get_text("WARREN_DEMO") == "1"
WARREN_BROKERS = env.get_text("WARREN_BROKERS").split()
WARREN_BROKER_CONFIG = env.get_text("WARREN_BROKER_CONFIG").strip()
WARREN_SECRET_KEYS = load_keys(env.get_text("WARREN_SECRET_KEYS"), WARREN_DATA_DIR / "secret-keys")
# Snapshots are deleted after this many hours.
WARREN_HISTORY_HOURS = env.get_int("WARREN_HISTORY_HOURS", 48)
# Per broker, /metrics exports this many of the worst queues by each of three metrics, and this many vhosts.
WARREN_METRICS_QUEUES = env.get_int("WARREN_METRICS_QUEUES", 10)
WARREN_METRICS_VHOSTS = env.get_int("WARREN_METRICS_VHOSTS", 50)
# Polling stops while the SQLite database's disk has less than this many MiB free.
WARREN_LEAST_ROOM_MB = env.get_int("WARREN_LEAST_ROOM_MB", 64)
# Private networks that notifications may go to.
WARREN_NOTIFY_NETWORKS = _read_allowed_notification_networks()
WARREN_OUTBOUND_PROXY = _configure_outbound_proxy()
# Hours between reminders for a problem that is still open. 0 disables reminders.
WARREN_REMIND_HOURS = env.get_int("WARREN_REMIND_HOURS", 4)
# If set, this URL is called every minute, so that an external monitor notices when Warren is down.
WARREN_HEARTBEAT_URL = env.get_text("WARREN_HEARTBEAT_URL").strip()
# Where the audit log is forwarded, a webhook's Authorization header, and the TLS files.
WARREN_AUDIT_FORWARD = _read_audit_destination()
WARREN_AUDIT_FORWARD_AUTHORIZATION = " ".join(env.get_text("WARREN_AUDIT_FORWARD_AUTHORIZATION").split())
WARREN_AUDIT_FORWARD_CA_FILE = env.get_text("WARREN_AUDIT_FORWARD_CA_FILE")
WARREN_AUDIT_FORWARD_CERT_FILE = env.get_text("WARREN_AUDIT_FORWARD_CERT_FILE")
WARREN_AUDIT_FORWARD_KEY_FILE = env.get_text("WARREN_AUDIT_FORWARD_KEY_FILE")

SECRET_KEY = derive_signing_key(WARREN_SECRET_KEYS[0])
SECRET_KEY_FALLBACKS = [derive_signing_key(key) for key in WARREN_SECRET_KEYS[1:]]
DEBUG = env.get_bool("WARREN_DEBUG", False)
# Localhost is always allowed, because health checks and the supervisor connect to it.
_own_host = f"[{WARREN_HOST}]" if ":" in WARREN_HOST else WARREN_HOST
_hosts = env.get_text("WARREN_ALLOWED_HOSTS", _own_host).replace(",", " ").split()
ALLOWED_HOSTS = [*_hosts, "localhost", "127.0.0.1", "[::1]"]
# Browsers omit the default port from an origin.
CSRF_TRUSTED_ORIGINS = [
    re.sub(r"^(https://.*):443$|^(http://.*):80$", r"\1\2", origin)
    for origin in env.get_text("WARREN_TRUSTED_ORIGINS").replace(",", " ").split()
]
CSRF_FAILURE_VIEW = "dashboard.shell.views.errors.csrf_failure"
# The origin for absolute links, or empty if it is unknown. reverse() adds the base path.
# Notifications use brokers.notifications.text.public_url instead.
PUBLIC_URL = next((origin for origin in CSRF_TRUSTED_ORIGINS if "*" not in origin), "").rstrip("/")
# See brokers.notifications.text.changes.
RELATED_CHANGES_READER = "dashboard.timeline.queries.related.list_changes_for_notification"
# See brokers.alerts.values.problem_flags.
PROBLEM_FLAGS_READER = "brokers.detection.rule_flags.compute_problem_flags"
# See brokers.polling.extra_metrics.
POLL_METRIC_SOURCES = ["brokers.messages.follow.poll_metrics.SOURCE"]

INSTALLED_APPS = [
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.sessions",
    "django.contrib.messages",
    "whitenoise.runserver_nostatic",
    "django.contrib.staticfiles",
    "django.forms",
    "django_htmx",
    "axes",
    "allauth",
    "allauth.account",
    "allauth.mfa",
    "allauth.socialaccount",
    "brokers.registry",
    "brokers.jobs.periodic",
    "brokers.metrics.series",
    "brokers.polling",
    "brokers.jobs",
    "brokers.messages.content",
    "brokers.messages",
    "brokers.cluster.probe",
    "brokers.topology",
    "brokers.access.usage",
    "brokers.access",
    "brokers.access.reviews",
    "brokers.messages.followed",
    "brokers.findings.silences",
    "brokers.findings",
    "brokers.alerts",
    "brokers.teams",
    "dashboard",
    "dashboard.accounts",
    "brokers.timeline.annotations",
    "dashboard.audit_log",
    "dashboard.install.backup",
    "dashboard.common.confirmations",
    "dashboard.dashboards",
    "dashboard.core.config.keys",
    "dashboard.accounts.second_factor",
    "brokers.timeline",
    "dashboard.accounts.sso",
    "dashboard.setup",
]

MIDDLEWARE = [
    "django.middleware.security.SecurityMiddleware",
    "dashboard.core.security.ContentSecurityPolicyMiddleware",
    "dashboard.core.security.NeverCacheMiddleware",
    "dashboard.core.api.middleware.ApiMiddleware",
    "dashboard.core.static_files.StaticFilesMiddleware",
    "dashboard.core.cache_check.CacheCheckMiddleware",
    "dashboard.core.in_place.InPlaceMiddleware",
    "django.contrib.sessions.middleware.SessionMiddleware",
    "dashboard.core.probe_hosts.ProbeHostMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "dashboard.accounts.middleware.SessionPolicyMiddleware",
    "allauth.account.middleware.AccountMiddleware",
    "dashboard.accounts.sso.proxy.ProxyAuthMiddleware",
    "dashboard.accounts.middleware.SignedInMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "django.middleware.clickjacking.XFrameOptionsMiddleware",
    "django_htmx.middleware.HtmxMiddleware",
    "dashboard.core.time_zone.TimeZoneMiddleware",
    "dashboard.core.time_range.carried.CarriedRangeMiddleware",
    "dashboard.messages.views.unavailable_messages.UnavailableMessagesMiddleware",
    "axes.middleware.AxesMiddleware",
]

ROOT_URLCONF = "dashboard.urls"
_loaders = ["django.template.loaders.filesystem.Loader", "django.template.loaders.app_directories.Loader"]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "DIRS": [FILES_DIR / "templates"],
        "APP_DIRS": False,
        "OPTIONS": {
            "context_processors": [
                "django.template.context_processors.request",
                "django.contrib.auth.context_processors.auth",
                "dashboard.core.in_place.messages",
                "dashboard.core.in_place.page_context",
                "dashboard.demo.label.get_demo_template_context",
                "dashboard.shell.navigation.navigation_context",
            ],
            "builtins": [
                "dashboard.core.tags.urls",
                "dashboard.core.tags.components",
                "dashboard.shell.tags",
                "dashboard.charts.tags.time_picker",
            ],
            "libraries": {
                "auto_scans": "dashboard.messages.tags.auto_scans",
                "charts": "dashboard.charts.tags.charts",
                "dashboards": "dashboard.dashboards.tags",
                "figures": "dashboard.core.tags.numbers",
                "live": "dashboard.common.metrics.tags",
                "message_pane": "dashboard.messages.tags.message_pane",
                "scan_buttons": "dashboard.messages.tags.scan_buttons",
                "names": "dashboard.core.tags.names",
                "limits": "dashboard.cluster.limit_tags",
                "permission_levels": "dashboard.cluster.tags",
                "problems": "dashboard.problems.tags",
                "rows": "dashboard.common.lists.tags",
                "setup": "dashboard.setup.tags",
                "sso": "dashboard.accounts.sso.tags",
                "times": "dashboard.core.tags.times",
            },
            "loaders": _loaders if DEBUG else [("django.template.loaders.cached.Loader", _loaders)],
        },
    }
]
FORM_RENDERER = "dashboard.core.forms.rendering.Renderer"

WARREN_BUNDLED_DATABASE_URL = env.get_text("WARREN_BUNDLED_DATABASE_URL")

# The database. SQLite takes its write lock at BEGIN, so that two writers queue instead of failing half-way.
_database_url = env.get_text("WARREN_DATABASE_URL")
if _database_url:
    try:
        DATABASES = {"default": dj_database_url.parse(_database_url, conn_max_age=60, conn_health_checks=True)}
    except ValueError:
        raise ImproperlyConfigured(
            "WARREN_DATABASE_URL is not a valid URL. Use postgres://user:password@host/name, and percent-encode any "
            "of :/?#[]@ in the password."
        ) from None
else:
    DATABASES = {
        "default": {
            "ENGINE": "django.db.backends.sqlite3",
            "NAME": str(WARREN_DATA_DIR / DATABASE),
            "CONN_MAX_AGE": None,
        }
    }
if DATABASES["default"]["ENGINE"].endswith("sqlite3"):
    DATABASES["default"]["ENGINE"] = "dashboard.core.config.sqlite3"
    DATABASES["default"]["OPTIONS"] = {
        "timeout": 20,
        "transaction_mode": "IMMEDIATE",
        "init_command": (
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=NORMAL; PRAGMA mmap_size=134217728; PRAGMA cache_size=-1000;"
            # Erased messages must not stay in free pages.
            "PRAGMA secure_delete=ON;"
        ),
    }
else:
    if DATABASES["default"]["ENGINE"] == "django.db.backends.postgresql":
        DATABASES["default"]["ENGINE"] = "dashboard.core.config.postgresql"
    # Detect within seconds that a server has disappeared without closing the connection.
    DATABASES["default"]["OPTIONS"] = {
        "connect_timeout": 5,
        "tcp_user_timeout": 10_000,
        "keepalives_idle": 10,
        "keepalives_interval": 3,
        "keepalives_count": 3,
        **DATABASES["default"].get("OPTIONS", {}),
    }
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

# Authentication
AUTH_USER_MODEL = "accounts.User"
LOGIN_URL = "accounts:sign_in"
LOGIN_REDIRECT_URL = "pages:fleet"
LOGOUT_REDIRECT_URL = "accounts:sign_in"
AUTHENTICATION_BACKENDS = [
    "axes.backends.AxesStandaloneBackend",
    "django.contrib.auth.backends.ModelBackend",
    "dashboard.accounts.sso.backend.SsoBackend",
]
WARREN_SSO = load_sso_settings(env.get_settings_by_prefix("WARREN_OIDC_", "WARREN_PROXY_AUTH_", "WARREN_SSO_"))
SOCIALACCOUNT_ADAPTER = "dashboard.accounts.sso.http.SocialAccountAdapter"
# If disabled, only administrators of all brokers can sign in with a password.
WARREN_PASSWORD_SIGN_IN = env.get_bool("WARREN_PASSWORD_SIGN_IN", True)
ACCOUNT_ADAPTER = "dashboard.accounts.adapter.AccountAdapter"
ACCOUNT_EMAIL_VERIFICATION = "none"
AUTH_PASSWORD_VALIDATORS = [
    {"NAME": "django.contrib.auth.password_validation.UserAttributeSimilarityValidator"},
    {"NAME": "django.contrib.auth.password_validation.MinimumLengthValidator", "OPTIONS": {"min_length": 10}},
    {"NAME": "django.contrib.auth.password_validation.CommonPasswordValidator"},
]
AXES_FAILURE_LIMIT = 8
AXES_COOLOFF_TIME = 0.25  # hours
AXES_LOCKOUT_PARAMETERS = [["username", "ip_address"]]
AXES_LOCKOUT_CALLABLE = "dashboard.accounts.throttle.render_lockout_page"
AXES_RESET_ON_SUCCESS = True
AXES_RESET_COOL_OFF_ON_FAILURE_DURING_LOCKOUT = False
AXES_HANDLER = "dashboard.accounts.throttle.ThrottleHandler"
AXES_CLIENT_IP_CALLABLE = "dashboard.accounts.request_info.get_client_ip_address"
AXES_DISABLE_ACCESS_LOG = True  # sign-ins are recorded in the audit log
# Axes stores the form data of failed attempts, with these fields and `password` masked.
AXES_SENSITIVE_PARAMETERS = ["username", "ip_address", "csrfmiddlewaretoken"]
AXES_SENSITIVE_PARAMETERS += ["old_password", "new_password1", "new_password2"]
AXES_ENABLE_ADMIN = False
AXES_VERBOSE = False
# allauth counts in a per-process cache. Axes and the second factor's forms count in the database instead.
ACCOUNT_RATE_LIMITS = False
MFA_ADAPTER = "dashboard.accounts.second_factor.adapter.SecondFactorAdapter"
MFA_SUPPORTED_TYPES = ["totp", "webauthn", "recovery_codes"]
MFA_TOTP_ISSUER = "Warren"
MFA_TOTP_TOLERANCE = 1  # also accept the previous and the next code
MFA_RECOVERY_CODE_DIGITS = 12
MFA_RECOVERY_CODES_SHOW_ONCE = True
MFA_REAUTHENTICATION_REQUIRED = False  # accounts/second_factor/enroll.py confirms the password
WARREN_REQUIRE_SECOND_FACTOR = env.get_text("WARREN_REQUIRE_SECOND_FACTOR").strip().lower()
if WARREN_REQUIRE_SECOND_FACTOR not in {"", "viewer", "operator", "administrator"}:
    raise ImproperlyConfigured(
        "WARREN_REQUIRE_SECOND_FACTOR must be the lowest role that requires one: viewer, operator or administrator."
    )
WARREN_SESSION_MAX_HOURS = env.get_int("WARREN_SESSION_MAX_HOURS", 14 * 24)
if not 1 <= WARREN_SESSION_MAX_HOURS <= 365 * 24:
    raise ImproperlyConfigured("WARREN_SESSION_MAX_HOURS must be between 1 and 8760.")
WARREN_SESSION_IDLE_MINUTES = env.get_int("WARREN_SESSION_IDLE_MINUTES", 0)
if WARREN_SESSION_IDLE_MINUTES and WARREN_SESSION_IDLE_MINUTES < 5:
    raise ImproperlyConfigured("WARREN_SESSION_IDLE_MINUTES must be at least 5, or 0 for no idle timeout.")
SESSION_COOKIE_AGE = WARREN_SESSION_MAX_HOURS * 3600
if WARREN_BASE_PATH:
    # Other applications on this host must not receive Warren's cookies, and may use Django's default names themselves.
    SESSION_COOKIE_PATH = CSRF_COOKIE_PATH = WARREN_BASE_PATH
    SESSION_COOKIE_NAME, CSRF_COOKIE_NAME = "warren_sessionid", "warren_csrftoken"
    # The name and path of Django's cookie for flash messages can't be changed.
    MESSAGE_STORAGE = "django.contrib.messages.storage.session.SessionStorage"
SESSION_COOKIE_HTTPONLY = True
SESSION_COOKIE_SAMESITE = "Lax"
SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = env.get_bool("WARREN_HTTPS", False)
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https") if env.get_bool("WARREN_HTTPS", False) else None
# HSTS and HTTPS redirects are left to the proxy. HSTS would apply to every port of the host, including RabbitMQ's own
# UI, and local health checks and scripts use plain HTTP.
SILENCED_SYSTEM_CHECKS = ["security.W004", "security.W008"]
SECURE_CONTENT_TYPE_NOSNIFF = True
SECURE_REFERRER_POLICY = "same-origin"
X_FRAME_OPTIONS = "DENY"

# Static files. htmx and plotly.js come from their Python packages.
STATIC_URL = f"{WARREN_BASE_PATH}/static/"
STATIC_ROOT = Path(os.environ.get("WARREN_STATIC_DIR") or WARREN_DATA_DIR / "static").resolve()
STATICFILES_DIRS = [
    FILES_DIR / "static",
    ("plotly", Path(plotly.__file__).parent / "package_data"),
]
STATICFILES_FINDERS = [
    "dashboard.core.static_files.NarrowFileSystemFinder",
    "django.contrib.staticfiles.finders.AppDirectoriesFinder",
]
STORAGES = {
    "default": {"BACKEND": "django.core.files.storage.FileSystemStorage"},
    "staticfiles": {"BACKEND": "dashboard.core.static_files.HashedStorage"},
}
if DEBUG:
    STORAGES["staticfiles"]["BACKEND"] = "django.contrib.staticfiles.storage.StaticFilesStorage"
    WHITENOISE_USE_FINDERS = True

# Each message level maps to the callout style that displays it.
MESSAGE_TAGS = {
    message_levels.DEBUG: "notice",
    message_levels.INFO: "notice",
    message_levels.SUCCESS: "ok",
    message_levels.WARNING: "warning",
    message_levels.ERROR: "critical",
}

# Tasks
CELERY_DIR = WARREN_DATA_DIR / "celery"

USE_TZ = True
TIME_ZONE = "UTC"
USE_I18N = False
LANGUAGE_CODE = "en-us"

WARREN_LOG_FORMAT = env.get_text("WARREN_LOG_FORMAT", "text").strip().lower()
if WARREN_LOG_FORMAT not in {"text", "json"}:
    raise ImproperlyConfigured(f"WARREN_LOG_FORMAT is {WARREN_LOG_FORMAT!r}; it must be text or json.")
_formatters = {
    "text": {"format": "%(levelname)s %(name)s: %(message)s"},
    "json": {"()": "dashboard.core.config.json_logs.Formatter"},
}
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "formatters": {"line": _formatters[WARREN_LOG_FORMAT]},
    "filters": {
        "once_a_minute": {"()": "dashboard.core.config.log_filter.RepeatedErrorFilter"},
        "invitations": {"()": "dashboard.core.config.log_filter.InvitationSecretFilter"},
    },
    "handlers": {
        "console": {"class": "logging.StreamHandler", "formatter": "line", "filters": ["once_a_minute", "invitations"]}
    },
    "root": {"handlers": ["console"], "level": _read_log_level()},
    "loggers": {
        # Axes masks the usernames of failed sign-ins, so dashboard.accounts.sign_ins logs them instead.
        "axes": {"level": "ERROR"},
        # At INFO, beat and the worker log every task that they send and receive.
        "celery": {"level": "WARNING"},
        # These replace the libraries' own handlers, which write plain text.
        "django": {"handlers": []},
        "uvicorn": {"handlers": [], "propagate": True, "level": "WARNING"},
        # Warren has no access log: a path can contain an invitation's secret.
        "uvicorn.access": {"handlers": [], "propagate": False},
        "kombu": {"level": "WARNING"},
        # Its debug messages and warnings have the request's path, which can contain a webhook's token.
        "urllib3": {"level": "ERROR"},
        "django.request": {"level": "ERROR"},
    },
}
