# Production setup with redundant processes, PostgreSQL, Redis and TLS. See docker/README.md for the required settings.
name: warren-production

# Optional variables use Warren's defaults when unset.
x-warren: &warren
  image: ${WARREN_IMAGE:-warren}
  environment:
    WARREN_SECRET_KEYS: ${WARREN_SECRET_KEYS:?Set it to a key that `warren make_key` prints}
    WARREN_DATABASE_URL: postgres://warren:${POSTGRES_PASSWORD:?Choose a password for the database}@postgres/warren
    WARREN_REDIS_URL: ${WARREN_REDIS_URL:-redis://redis:6379/0}
    WARREN_ALLOWED_HOSTS: ${WARREN_DOMAIN:?Set it to the public host name of Warren}
    # Also the base URL for links in notifications.
    WARREN_TRUSTED_ORIGINS: https://${WARREN_DOMAIN}:${WARREN_HTTPS_PORT:-443}
    WARREN_HTTPS: "1"
    WARREN_PROXIES: ${WARREN_PROXIES:-1}
    WARREN_ADMIN_PASSWORD: ${WARREN_ADMIN_PASSWORD:-}
    WARREN_BROKERS: ${WARREN_BROKERS:-}
    WARREN_BROKER_CONFIG: ${WARREN_BROKER_CONFIG:-}
    WARREN_HISTORY_HOURS: ${WARREN_HISTORY_HOURS:-}
    WARREN_LEAST_ROOM_MB: ${WARREN_LEAST_ROOM_MB:-}
    WARREN_BASE_PATH: ${WARREN_BASE_PATH:-}
    WARREN_REDIS_CA_FILE: ${WARREN_REDIS_CA_FILE:-}
    WARREN_REDIS_CERT_FILE: ${WARREN_REDIS_CERT_FILE:-}
    WARREN_REDIS_KEY_FILE: ${WARREN_REDIS_KEY_FILE:-}
    WARREN_REDIS_SENTINELS: ${WARREN_REDIS_SENTINELS:-}
    WARREN_REDIS_SENTINEL_PASSWORD: ${WARREN_REDIS_SENTINEL_PASSWORD:-}
    WARREN_LOG_FORMAT: ${WARREN_LOG_FORMAT:-}
    WARREN_LOG_LEVEL: ${WARREN_LOG_LEVEL:-}
    WARREN_OIDC_AUTH_PARAMS: ${WARREN_OIDC_AUTH_PARAMS:-}
    WARREN_OIDC_CLIENT_ID: ${WARREN_OIDC_CLIENT_ID:-}
    WARREN_OIDC_CLIENT_SECRET: ${WARREN_OIDC_CLIENT_SECRET:-}
    WARREN_OIDC_DISCOVERY_URL: ${WARREN_OIDC_DISCOVERY_URL:-}
    WARREN_OIDC_GROUPS_CLAIM: ${WARREN_OIDC_GROUPS_CLAIM:-}
    WARREN_OIDC_NAME: ${WARREN_OIDC_NAME:-}
    WARREN_OIDC_RECHECK_MINUTES: ${WARREN_OIDC_RECHECK_MINUTES:-}
    WARREN_OIDC_SCOPES: ${WARREN_OIDC_SCOPES:-}
    WARREN_OIDC_TOKEN_AUTH_METHOD: ${WARREN_OIDC_TOKEN_AUTH_METHOD:-}
    WARREN_OIDC_USERNAME_CLAIM: ${WARREN_OIDC_USERNAME_CLAIM:-}
    WARREN_PASSWORD_SIGN_IN: ${WARREN_PASSWORD_SIGN_IN:-}
    WARREN_PROXY_AUTH_GROUPS_HEADER: ${WARREN_PROXY_AUTH_GROUPS_HEADER:-}
    WARREN_PROXY_AUTH_GROUPS_SEPARATOR: ${WARREN_PROXY_AUTH_GROUPS_SEPARATOR:-}
    WARREN_PROXY_AUTH_NAME_HEADER: ${WARREN_PROXY_AUTH_NAME_HEADER:-}
    WARREN_PROXY_AUTH_NETWORKS: ${WARREN_PROXY_AUTH_NETWORKS:-}
    WARREN_PROXY_AUTH_SIGN_OUT_URL: ${WARREN_PROXY_AUTH_SIGN_OUT_URL:-}
    WARREN_PROXY_AUTH_USER_HEADER: ${WARREN_PROXY_AUTH_USER_HEADER:-}
    WARREN_SSO_MAX_AGE_HOURS: ${WARREN_SSO_MAX_AGE_HOURS:-}
    WARREN_METRICS_QUEUES: ${WARREN_METRICS_QUEUES:-}
    WARREN_METRICS_VHOSTS: ${WARREN_METRICS_VHOSTS:-}
    WARREN_NOTIFY_NETWORKS: ${WARREN_NOTIFY_NETWORKS:-}
    WARREN_OUTBOUND_PROXY: ${WARREN_OUTBOUND_PROXY:-}
    WARREN_OUTBOUND_NO_PROXY: ${WARREN_OUTBOUND_NO_PROXY:-}
    WARREN_OUTBOUND_PROXY_DOMAINS: ${WARREN_OUTBOUND_PROXY_DOMAINS:-}
    WARREN_REMIND_HOURS: ${WARREN_REMIND_HOURS:-}
    WARREN_HEARTBEAT_URL: ${WARREN_HEARTBEAT_URL:-}
    WARREN_REQUIRE_SECOND_FACTOR: ${WARREN_REQUIRE_SECOND_FACTOR:-}
    WARREN_SESSION_IDLE_MINUTES: ${WARREN_SESSION_IDLE_MINUTES:-}
    WARREN_SESSION_MAX_HOURS: ${WARREN_SESSION_MAX_HOURS:-}
    WARREN_AUDIT_FORWARD: ${WARREN_AUDIT_FORWARD:-}
    WARREN_AUDIT_FORWARD_AUTHORIZATION: ${WARREN_AUDIT_FORWARD_AUTHORIZATION:-}
    WARREN_AUDIT_FORWARD_CA_FILE: ${WARREN_AUDIT_FORWARD_CA_FILE:-}
    WARREN_AUDIT_FORWARD_CERT_FILE: ${WARREN_AUDIT_FORWARD_CERT_FILE:-}
    WARREN_AUDIT_FORWARD_KEY_FILE: ${WARREN_AUDIT_FORWARD_KEY_FILE:-}
    # Needs no volume, because all persistent data is in the database. /tmp is writable by any user.
    WARREN_DATA_DIR: /tmp/warren
  read_only: true
  # The image declares /data as a volume. Without a tmpfs, each new container would leave an empty volume behind.
  tmpfs: [/tmp, /data]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped

x-no-page: &no-page
  <<: *warren
  healthcheck:
    disable: true

services:
  proxy:
    image: caddy:2
    environment:
      WARREN_DOMAIN: ${WARREN_DOMAIN}
      WARREN_CERTIFICATE: ${WARREN_CERTIFICATE:-automatic}
      WARREN_HTTPS_PORT: ${WARREN_HTTPS_PORT:-443}
      XDG_CONFIG_HOME: /config
      XDG_DATA_HOME: /data
    ports:
      - ${WARREN_HTTPS_PORT:-443}:443
      # Only redirects to HTTPS.
      - ${WARREN_HTTP_PORT:-80}:80
    volumes:
      - ./proxy:/etc/caddy:ro
      - certificates:/data
    read_only: true
    tmpfs: [/tmp, /config]
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: [no-new-privileges]
    restart: unless-stopped

  # Creates the tables and the first administrator. The other services wait for it to finish.
  prepare:
    <<: *no-page
    command: [prepare, --wait, "120"]
    restart: "no"

  # Two services of each type, so that an upgrade can replace one at a time without interrupting pages or polling.
  web: &web
    <<: *warren
    command: [run, web]

  worker: &worker
    <<: *no-page
    command: [run, worker]

  jobs: &jobs
    <<: *no-page
    command: [run, jobs]

  beat: &beat
    <<: *no-page
    command: [run, beat]

  web-2: *web
  worker-2: *worker
  jobs-2: *jobs
  beat-2: *beat

  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: warren
      POSTGRES_DB: warren
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD}
    volumes:
      - database:/var/lib/postgresql/data
    read_only: true
    tmpfs: [/tmp, /run/postgresql]
    cap_drop: [ALL]
    # The image starts as root, changes the volume's owner, and then switches to the postgres user.
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, SETGID, SETUID]
    security_opt: [no-new-privileges]
    restart: unless-stopped

  redis:
    image: redis:8
    # No persistence: Redis holds only short-lived messages, so a restart loses no lasting data.
    command: [redis-server, --save, "", --appendonly, "no"]
    user: redis
    read_only: true
    tmpfs: [/tmp, /data]
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    restart: unless-stopped

volumes:
  certificates:
  database:
