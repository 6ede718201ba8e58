"""Every WARREN_* environment variable. `warren doctor` and docs/reference/settings.md both use this catalog."""

from typing import NamedTuple


class Setting(NamedTuple):
    """Documents one variable, or several whose `names` are separated by spaces. The other fields are Markdown."""

    names: str
    purpose: str
    default: str = "None"


SETTINGS: dict[str, tuple[Setting, ...]] = {
    "Server": (
        Setting("WARREN_HOST WARREN_PORT", "Listening address and port", "127.0.0.1, 8000"),
        Setting(
            "WARREN_BASE_PATH",
            "The [path that Warren is served under](../guides/deploy/running.md#under-a-path), such as `/warren`",
        ),
        Setting(
            "WARREN_ALLOWED_HOSTS",
            "Host names and IP addresses that Warren is served under, besides localhost, separated by spaces or "
            "commas. Set it if `WARREN_HOST` is 0.0.0.0",
            "`WARREN_HOST`",
        ),
        Setting(
            "WARREN_TRUSTED_ORIGINS",
            "Origins that may submit forms, such as `https://warren.example.org`. Links in notifications use the "
            "first one, or else the public URL under **Settings › Setup**",
        ),
        Setting("WARREN_HTTPS", "Set to 1 behind an HTTPS proxy. Cookies are then sent over HTTPS only", "0"),
        Setting("WARREN_PROXIES", "Number of reverse proxies whose `X-Forwarded-For` header is trusted", "0"),
        Setting(
            "WARREN_LOG_FORMAT", "`text` or [`json`](../guides/deploy/infrastructure.md#write-json-logs)", "`text`"
        ),
        Setting("WARREN_LOG_LEVEL", "`DEBUG`, `INFO`, `WARNING` or `ERROR`", "`INFO`"),
    ),
    "Storage": (
        Setting(
            "WARREN_DATA_DIR",
            "Directory for the database, keys and static files",
            "`~/.local/share/warren`; `./var` in a checkout",
        ),
        Setting("WARREN_STATIC_DIR", "A separate directory for static files", "`static` in the data directory"),
        Setting(
            "WARREN_SECRET_KEYS",
            "Fernet keys that encrypt stored credentials, newest first",
            "A file in the data directory, created at the first start",
        ),
        Setting(
            "WARREN_DATABASE_URL",
            "PostgreSQL URL, such as `postgres://user:password@host/name`. Requires the `machines` extra (`pipx "
            "install --force '.[machines]'`)",
            "SQLite in the data directory",
        ),
        Setting(
            "WARREN_BUNDLED_DATABASE_URL",
            "`prepare` refuses an empty database while this PostgreSQL database has data or can't be checked",
            "None; the bundled database in production Compose",
        ),
        Setting(
            "WARREN_HISTORY_HOURS",
            "Hours to keep full-resolution data, unless the broker has its own retention. One-minute averages are "
            "kept for 14 days, ten-minute averages for 90, and hourly averages for 400",
            "48",
        ),
        Setting(
            "WARREN_LEAST_ROOM_MB", "Polling pauses while free disk space is below this many MiB (SQLite only)", "64"
        ),
    ),
    "Redis": (
        Setting(
            "WARREN_REDIS_URL",
            "Redis URL for Celery, such as `redis://host:6379/0`. Use `rediss://` for "
            "[TLS](../guides/deploy/infrastructure.md#use-redis-with-tls)",
            "Files in the data directory",
        ),
        Setting(
            "WARREN_REDIS_CA_FILE",
            "A PEM file with the CA certificate that signed Redis's certificate",
            "The system's CA certificates",
        ),
        Setting(
            "WARREN_REDIS_CERT_FILE WARREN_REDIS_KEY_FILE", "PEM files with a client certificate for Redis and its key"
        ),
        Setting(
            "WARREN_REDIS_SENTINELS",
            "[Sentinels](../guides/deploy/infrastructure.md#use-redis-sentinel) as `host:port`, separated by spaces "
            "or commas. The "
            "host in `WARREN_REDIS_URL` is then the master's name",
        ),
        Setting("WARREN_REDIS_SENTINEL_PASSWORD", "Password for the Sentinels"),
    ),
    "Brokers and metrics": (
        Setting(
            "WARREN_BROKERS",
            "Management URLs with credentials, separated by spaces. Applied at every start: they overwrite changes "
            "made in Warren, and a removed broker is added again",
        ),
        Setting(
            "WARREN_BROKER_CONFIG",
            "A [JSON list of brokers](deploy/helm-values.md#broker-configuration-without-helm) with any of "
            "their settings, "
            "and credentials from files. Applied at every start, like `WARREN_BROKERS`",
        ),
        Setting(
            "WARREN_METRICS_QUEUES WARREN_METRICS_VHOSTS",
            "Number of queues and vhosts per broker that [`/metrics`](../guides/integrate/prometheus.md) exports by "
            "default",
            "10, 50",
        ),
    ),
    "Notifications": (
        Setting(
            "WARREN_NOTIFY_NETWORKS",
            "Private networks that [notifications](../guides/monitor/notifications.md) may be sent to, such as "
            "`10.20.0.0/16`",
        ),
        Setting(
            "WARREN_REMIND_HOURS",
            "Hours between reminders for a problem that is still open. 0 disables reminders",
            "4",
        ),
        Setting(
            "WARREN_HEARTBEAT_URL",
            "A URL that Warren calls every minute, so that you [notice if Warren is "
            "down](../guides/deploy/status.md#heartbeat)",
        ),
    ),
    "Outbound proxy": (
        Setting(
            "WARREN_OUTBOUND_PROXY",
            "The [proxy](../guides/deploy/infrastructure.md#outbound-proxy) for notifications, audit webhooks and "
            "identity providers: "
            "`http://user:password@host:port`",
        ),
        Setting(
            "WARREN_OUTBOUND_NO_PROXY", "Domains and networks to reach directly, such as `corp.example,10.0.0.0/8`"
        ),
        Setting(
            "WARREN_OUTBOUND_PROXY_DOMAINS",
            "Domains that webhooks and Alertmanager channels may use although Warren "
            "[can't check their addresses](../guides/deploy/infrastructure.md#private-networks)",
        ),
    ),
    "Sign-in": (
        Setting("WARREN_ADMIN_PASSWORD", "Password of the first administrator, `admin`", "Generated and printed once"),
        Setting(
            "WARREN_PASSWORD_SIGN_IN", "Set to 0 to allow passwords only for local administrators of all brokers", "1"
        ),
        Setting(
            "WARREN_REQUIRE_SECOND_FACTOR",
            "The lowest role that requires a [second factor](../guides/secure/members.md#set-up-a-second-factor): "
            "`viewer`, "
            "`operator` or "
            "`administrator`",
            "Optional for everyone",
        ),
        Setting(
            "WARREN_SESSION_MAX_HOURS",
            "Hours from sign-in until a [session](../guides/secure/members.md#end-a-session) ends",
            "336 (14 days)",
        ),
        Setting(
            "WARREN_SESSION_IDLE_MINUTES",
            "Minutes without activity until a session ends. At least 5; 0 disables the idle timeout",
            "0",
        ),
        Setting(
            "WARREN_SSO_MAX_AGE_HOURS",
            "Hours that access lasts after the provider or proxy last verified a member",
            "24",
        ),
    ),
    "OpenID Connect": (
        Setting(
            "WARREN_OIDC_DISCOVERY_URL",
            "Enables [single sign-on](../guides/secure/sso.md#set-up-openid-connect): the discovery URL or the "
            "issuer. HTTPS is "
            "required, except on localhost",
        ),
        Setting("WARREN_OIDC_CLIENT_ID WARREN_OIDC_CLIENT_SECRET", "The client's credentials"),
        Setting("WARREN_OIDC_NAME", "The provider's name on the sign-in button", '"your identity provider"'),
        Setting(
            "WARREN_OIDC_SCOPES",
            "Scopes to request, separated by spaces",
            "`openid`, plus `profile`, `email`, `groups` and `offline_access` if the provider lists them",
        ),
        Setting(
            "WARREN_OIDC_GROUPS_CLAIM",
            "One or more claims that contain groups, separated by spaces. Use dots for a nested claim, such as "
            "`realm_access.roles`. `email` counts only if it is verified",
            "`groups`",
        ),
        Setting(
            "WARREN_OIDC_USERNAME_CLAIM",
            "The claim that names a new member. If it is missing, Warren uses `email` or `sub`",
            "`preferred_username`",
        ),
        Setting(
            "WARREN_OIDC_AUTH_PARAMS",
            "Additional authorization parameters. Some providers issue refresh tokens only with `prompt=consent`",
        ),
        Setting(
            "WARREN_OIDC_TOKEN_AUTH_METHOD",
            "`client_secret_post` or `client_secret_basic`",
            "`client_secret_post` if the provider lists it",
        ),
        Setting("WARREN_OIDC_RECHECK_MINUTES", "Minutes between refreshes of each member's groups", "5"),
    ),
    "Trusted proxy": (
        Setting(
            "WARREN_PROXY_AUTH_NETWORKS",
            "Enables [sign-in through a proxy](../guides/secure/sso.md#sign-in-through-a-proxy) at these IP "
            "addresses or "
            "networks",
        ),
        Setting(
            "WARREN_PROXY_AUTH_USER_HEADER",
            "The header with a permanent user ID. The ID can't contain a comma",
            "`X-Forwarded-User`",
        ),
        Setting("WARREN_PROXY_AUTH_NAME_HEADER", "The header that names a new member", "The user ID is the name"),
        Setting("WARREN_PROXY_AUTH_GROUPS_HEADER", "The header with the groups", "`X-Forwarded-Groups`"),
        Setting("WARREN_PROXY_AUTH_GROUPS_SEPARATOR", "The text between groups. authentik uses `|`", "`,`"),
        Setting("WARREN_PROXY_AUTH_SIGN_OUT_URL", "The URL to open after signing out, to end the proxy's session"),
    ),
    "Audit log": (
        Setting(
            "WARREN_AUDIT_FORWARD",
            "Where the audit log is [forwarded](../guides/secure/audit.md#forward-the-log): `stdout`, "
            "`syslog://host:port`, "
            "`syslog+tls://host:port` or a webhook URL",
        ),
        Setting("WARREN_AUDIT_FORWARD_AUTHORIZATION", "The webhook's `Authorization` header, such as `Bearer abc123`"),
        Setting(
            "WARREN_AUDIT_FORWARD_CA_FILE",
            "A PEM file with the CA certificate of the webhook or syslog server",
            "The system's CA certificates",
        ),
        Setting(
            "WARREN_AUDIT_FORWARD_CERT_FILE WARREN_AUDIT_FORWARD_KEY_FILE",
            "PEM files with a client certificate and its unencrypted key. syslog-ng requires one by default",
        ),
    ),
    "Command line": (
        Setting(
            "WARREN_URL WARREN_TOKEN",
            "The URL of a remote Warren and an API token, for the [command line](../guides/integrate/command-line.md)",
            "The local database",
        ),
    ),
}
DOCUMENTED_VARIABLES = frozenset(name for group in SETTINGS.values() for item in group for name in item.names.split())
VARIABLES = DOCUMENTED_VARIABLES | {"WARREN_DEBUG", "WARREN_DEMO"}
