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
      - Ten-minute tour: tour.md
      - Add brokers: brokers.md
      - Setup checklist: setup.md
      - Navigation: navigation.md
  - Monitor:
      - overview.md
      - queues.md
      - problems.md
      - expected.md
      - detection.md
      - charts.md
      - timeline.md
      - alerts.md
      - notifications.md
      - teams.md
      - probe.md
  - Messages:
      - dead-letters.md
      - automatic-scans.md
      - replays.md
      - message-storage.md
      - watch-live.md
      - publishing.md
      - libraries.md
      - decoding.md
  - Manage:
      - changes.md
      - definitions.md
      - upgrade-readiness.md
      - topology.md
      - access.md
      - usage.md
      - access-reviews.md
  - Deploy:
      - running.md
      - Containers: repository/docker/README.md
      - kubernetes.md
      - infrastructure.md
      - backup.md
      - status.md
      - troubleshooting.md
  - Secure:
      - members.md
      - sso.md
      - masking.md
      - audit.md
      - Security model: repository/SECURITY.md
  - Integrate:
      - api.md
      - prometheus.md
      - command-line.md
      - gateway.md
  - Reference:
      - settings.md
      - measures.md
      - units.md
      - reference/commands.md
      - reference/api.md
      - reference/tables.md
      - glossary.md
      - versions.md
      - parity.md
      - stability.md
      - repository/CHANGELOG.md
  - Develop:
      - repository/CONTRIBUTING.md
      - architecture.md
      - design/polling.md
      - design/tasks.md
      - design/history.md
      - design/lag.md
      - design/messages.md
      - design/pages.md
      - repository/benchmarks/README.md
