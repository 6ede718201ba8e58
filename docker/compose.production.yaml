# Production setup with redundant processes, PostgreSQL, Redis and TLS. See docker/README.md for the required settings.
name: warren-production

# Optional variables use Warren's defaults when unset.
x-warren: &warren
  image: ${WARREN_IMAGE:-warren}
  extends: {file: compose.settings.yaml, service: settings}
  env_file:
    - {path: .env, required: false}
  environment: &environment
    WARREN_SECRET_KEYS: ${WARREN_SECRET_KEYS:?Set it to a key that `warren make_key` prints}
    WARREN_DATABASE_URL: ${WARREN_DATABASE_URL:-postgres://warren:${POSTGRES_PASSWORD}@postgres/warren}
    WARREN_REDIS_URL: ${WARREN_REDIS_URL:-redis://redis:6379/0}
    WARREN_ALLOWED_HOSTS: ${WARREN_DOMAIN:?Set it to the public host name of Warren} ${WARREN_ALLOWED_HOSTS:-}
    # Also the base URL for links in notifications.
    WARREN_TRUSTED_ORIGINS: https://${WARREN_DOMAIN}:${WARREN_HTTPS_PORT:-443} ${WARREN_TRUSTED_ORIGINS:-}
    WARREN_HTTPS: "1"
    WARREN_PROXIES: ${WARREN_PROXIES:-1}
    # These are for Compose, other containers or the command-line client. Warren treats an empty variable as unset.
    POSTGRES_PASSWORD: ""
    WARREN_CERTIFICATE: ""
    WARREN_DOMAIN: ""
    WARREN_HTTP_PORT: ""
    WARREN_HTTPS_PORT: ""
    WARREN_IMAGE: ""
    WARREN_TOKEN: ""
    WARREN_URL: ""
    # The proxy and the image depend on these values.
    WARREN_HOST: 0.0.0.0
    WARREN_PORT: "8000"
    WARREN_STATIC_DIR: /opt/warren/pages/static
    # Needs no volume, because all persistent data is in the database. /tmp is writable by any user.
    WARREN_DATA_DIR: /tmp/warren
  read_only: true
  # The image declares /data as a volume. Without a tmpfs, each new container would leave an empty volume behind.
  tmpfs: [/tmp, /data]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped

x-probe: &probe
  interval: 10s
  timeout: 8s
  start_period: 120s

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

  # Creates the tables and the first administrator, or migrates once the old containers have stopped. The other
  # services wait for it to finish.
  prepare:
    <<: *warren
    command: [prepare, --wait, "120"]
    environment:
      <<: *environment
      # Refuses an empty external database while the bundled one has data. An empty value disables the check.
      WARREN_BUNDLED_DATABASE_URL: ${WARREN_BUNDLED_DATABASE_URL-postgres://warren:${POSTGRES_PASSWORD}@postgres/warren}
    restart: "no"
    healthcheck:
      disable: true

  # Two services of each type, so that a crash or a restart of one doesn't interrupt pages or polling.
  web: &web
    <<: *warren
    command: [run, web]

  worker: &worker
    <<: *warren
    command: [run, worker]
    healthcheck:
      <<: *probe
      test: [CMD, python, -m, dashboard.install.probe, ready, worker]

  jobs: &jobs
    <<: *warren
    command: [run, jobs]
    healthcheck:
      <<: *probe
      test: [CMD, python, -m, dashboard.install.probe, ready, jobs]

  beat: &beat
    <<: *warren
    command: [run, beat]
    healthcheck:
      <<: *probe
      test: [CMD, python, -m, dashboard.install.probe, ready, beat]

  web-2: *web
  worker-2: *worker
  jobs-2: *jobs
  beat-2: *beat

  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: warren
      POSTGRES_DB: warren
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?Choose a password for the bundled database}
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
