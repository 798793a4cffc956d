# Override files, extends, include and profiles.
include:
  - db/compose.yaml
services:
  web:
    extends: { file: lib/base.yaml, service: app }
    command: [serve]
    environment: [LEVEL=compose, ONLY_COMPOSE=1]
    labels: { kept: a, removed: b }
    ports: ["80:80"]
    dns: 10.0.0.1
    depends_on: [db]
  worker:
    extends: web
    ports: !reset []
    environment: { LEVEL: worker }
  shell:
    image: example.test/shell
    profiles: [tools]
  report:
    image: example.test/report
    profiles: [nightly]
