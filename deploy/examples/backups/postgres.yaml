# PostgreSQL, paused for the last pass of each backup. See docs/reference/database-backups.md.
#
#   DB_PASSWORD=... quorate compose -f postgres.yaml up
name: postgres

services:
  db:
    image: ${POSTGRES_IMAGE:-postgres:18}
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
      QUORATE_BACKUP_PAUSE: 30s
    secrets: [db-password]
    volumes:
      - data:/var/lib/postgresql
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, app]
      interval: 2s
      start_period: 60s

volumes:
  data:

secrets:
  db-password:
    environment: DB_PASSWORD
