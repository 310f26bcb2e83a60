# `make site` builds docs/ with this. The site loads nothing from other hosts.
site_name: Flo
site_dir: build/site
strict: true
extra_css: [site.css]
hooks: [scripts/site_hooks.py]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, navigation.sections, navigation.top, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

nav:
  - Overview: README.md
  - quickstart.md
  - concepts.md
  - Functions:
      - functions/jobs.md
      - functions/durable-functions.md
      - functions/events-and-schedules.md
      - functions/workers.md
      - functions/agents.md
      - functions/middleware.md
      - functions/django-and-fastapi.md
      - functions/from-celery.md
      - functions/testing.md
      - functions/managing-runs.md
  - Data:
      - data/key-value.md
      - data/queues-and-streams.md
      - data/client.md
      - data/event-sourcing.md
  - Operate:
      - operate/embed.md
      - operate/deploy.md
      - operate/load-balancers.md
      - operate/membership.md
      - operate/backup.md
      - operate/security.md
      - operate/monitoring.md
      - operate/limits.md
      - operate/upgrade.md
      - operate/performance.md
      - operate/how-flo-is-tested.md
  - Compatibility:
      - compatibility/README.md
      - compatibility/redis.md
      - compatibility/ironflow.md
      - compatibility/flo-sdks.md
      - compatibility/flowli.md
      - compatibility/sdk-map.md
  - Reference:
      - Python API:
          - Overview: reference/python.md
          - reference/python/client.md
          - reference/python/functions.md
          - reference/python/key-value.md
          - reference/python/queues-and-streams.md
          - reference/python/event-sourcing.md
          - reference/python/errors.md
          - reference/python/cluster.md
          - reference/python/compatibility.md
      - reference/cli.md
      - reference/http.md
      - reference/settings.md
      - reference/metrics.md
      - reference/findings.md
      - reference/alerts.md
      - reference/logs.md
      - reference/install.md
      - reference/tuning.md
      - reference/recovery.md
      - reference/shared-file-systems.md
      - reference/storage-performance.md
      - reference/errors.md
      - Limits:
          - reference/limits/functions.md
          - reference/limits/data.md
          - reference/limits/operations.md
          - reference/limits/nodes.md
          - reference/limits/compatibility.md
      - reference/earlier-levels.md
      - reference/formats.md
      - reference/ironflow-calls.md
      - reference/redis-commands.md
      - reference/redis-performance.md
      - reference/workflows.md
      - reference/asyncio.md
      - reference/run-output.md
      - reference/chaos.md
      - reference/glossary.md
