# The manual. `make docs` builds it into site/, and Warren serves it under /manual/.
site_name: Warren manual
strict: true
# Links end in .html, so the site works under any path.
use_directory_urls: false
theme:
  name: null
  custom_dir: docs/site/theme
hooks:
  - docs/site/hooks.py
exclude_docs: |
  /site/
  *.py
plugins:
  - search:
      separator: '[\s\-_/]+'
markdown_extensions:
  - toc:
      permalink: "#"
      permalink_title: Link to this section
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Start:
      - Welcome: index.md
      - guides/start/tour.md
      - guides/start/brokers.md
      - guides/start/setup.md
      - guides/start/navigation.md
  - Main jobs:
      - guides/queues.md
      - guides/dead-letters.md
      - guides/alerts.md
      - guides/access.md
  - Monitor:
      - guides/monitor/overview.md
      - guides/monitor/problems.md
      - guides/monitor/expected.md
      - guides/monitor/charts.md
      - guides/monitor/timeline.md
      - guides/monitor/notifications.md
      - guides/monitor/teams.md
      - guides/monitor/probe.md
  - Messages:
      - guides/messages/peeking.md
      - guides/messages/automatic-scans.md
      - guides/messages/watch-live.md
      - guides/messages/publishing.md
      - guides/messages/decoding.md
      - guides/messages/masking.md
  - Manage:
      - guides/manage/changes.md
      - guides/manage/definitions.md
      - guides/manage/restart.md
      - guides/manage/quorum.md
      - guides/manage/upgrade-readiness.md
      - guides/manage/topology.md
      - guides/manage/usage.md
      - guides/manage/access-reviews.md
  - Deploy:
      - guides/deploy/running.md
      - repository/docker/README.md
      - guides/deploy/kubernetes.md
      - guides/deploy/infrastructure.md
      - guides/deploy/backup.md
      - guides/deploy/upgrade.md
      - guides/deploy/status.md
      - guides/deploy/troubleshooting.md
  - Secure:
      - guides/secure/members.md
      - guides/secure/sso.md
      - guides/secure/audit.md
  - Integrate:
      - guides/integrate/api.md
      - guides/integrate/prometheus.md
      - guides/integrate/command-line.md
      - guides/integrate/ci.md
      - guides/integrate/gateway.md
  - Reference:
      - reference/limits.md
      - reference/settings.md
      - reference/metrics.md
      - reference/units.md
      - reference/commands.md
      - reference/api.md
      - reference/tables.md
      - reference/glossary.md
      - reference/versions.md
      - reference/parity.md
      - reference/stability.md
      - repository/benchmarks/README.md
      - repository/CHANGELOG.md
  - Reference › Monitor:
      - reference/monitor/queue-states.md
      - reference/monitor/overview.md
      - reference/monitor/navigation.md
      - reference/monitor/problems.md
      - reference/monitor/detection.md
      - reference/monitor/expected.md
      - reference/monitor/dashboards.md
      - reference/monitor/timeline.md
      - reference/monitor/alert-rules.md
      - reference/monitor/prometheus-rules.md
      - reference/monitor/notifications.md
      - reference/monitor/teams.md
      - reference/monitor/probe.md
  - Reference › Messages:
      - reference/messages/peeking.md
      - reference/messages/protocols.md
      - reference/messages/scans.md
      - reference/messages/automatic-scans.md
      - reference/messages/replays.md
      - reference/messages/message-storage.md
      - reference/messages/live-taps.md
      - reference/messages/message-files.md
      - reference/messages/libraries.md
      - reference/messages/decoding.md
      - reference/messages/masking.md
  - Reference › Manage:
      - reference/manage/operations.md
      - reference/manage/definitions.md
      - reference/manage/topology.md
      - reference/manage/upgrade-checks.md
      - reference/manage/access.md
      - reference/manage/usage.md
      - reference/manage/access-reviews.md
  - Reference › Deploy:
      - reference/deploy/broker-connections.md
      - reference/deploy/processes.md
      - reference/deploy/helm-values.md
      - reference/deploy/backups.md
      - reference/deploy/system-problems.md
  - Reference › Secure:
      - reference/secure/roles.md
      - reference/secure/sso.md
      - reference/secure/audit-log.md
      - Security model: repository/SECURITY.md
  - Reference › Integrate:
      - reference/integrate/api-conventions.md
      - reference/integrate/command-output.md
      - reference/integrate/exported-metrics.md
      - reference/integrate/gateway-requests.md
      - reference/integrate/live-protocol.md
  - Design:
      - design/architecture.md
      - design/polling.md
      - design/tasks.md
      - design/history.md
      - design/lag.md
      - design/messages.md
      - design/notifications.md
      - design/access.md
      - design/pages.md
      - design/deployment.md
      - repository/CONTRIBUTING.md
