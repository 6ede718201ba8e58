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
      - Ten-minute tour: guides/start/tour.md
      - Add brokers: guides/start/brokers.md
      - Setup checklist: guides/start/setup.md
      - Navigation: guides/start/navigation.md
  - Monitor:
      - guides/monitor/overview.md
      - guides/queues.md
      - guides/monitor/problems.md
      - guides/monitor/expected.md
      - reference/detection.md
      - guides/monitor/charts.md
      - guides/monitor/timeline.md
      - guides/alerts.md
      - guides/monitor/notifications.md
      - guides/monitor/teams.md
      - guides/monitor/probe.md
  - Messages:
      - guides/dead-letters.md
      - guides/messages/automatic-scans.md
      - reference/replays.md
      - reference/message-storage.md
      - guides/messages/watch-live.md
      - guides/messages/publishing.md
      - reference/libraries.md
      - guides/messages/decoding.md
  - Manage:
      - guides/manage/changes.md
      - guides/manage/definitions.md
      - guides/manage/upgrade-readiness.md
      - guides/manage/topology.md
      - guides/access.md
      - guides/manage/usage.md
      - guides/manage/access-reviews.md
  - Deploy:
      - guides/deploy/running.md
      - Containers: repository/docker/README.md
      - guides/deploy/kubernetes.md
      - guides/deploy/infrastructure.md
      - guides/deploy/backup.md
      - guides/deploy/status.md
      - guides/deploy/troubleshooting.md
  - Secure:
      - guides/secure/members.md
      - guides/secure/sso.md
      - guides/messages/masking.md
      - guides/secure/audit.md
      - Security model: repository/SECURITY.md
  - Integrate:
      - guides/integrate/api.md
      - guides/integrate/prometheus.md
      - guides/integrate/command-line.md
      - guides/integrate/gateway.md
  - Reference:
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
      - repository/CHANGELOG.md
  - Develop:
      - repository/CONTRIBUTING.md
      - design/architecture.md
      - design/polling.md
      - design/tasks.md
      - design/history.md
      - design/lag.md
      - design/messages.md
      - design/pages.md
      - repository/benchmarks/README.md
