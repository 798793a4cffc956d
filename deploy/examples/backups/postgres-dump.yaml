# PostgreSQL without a pause: each backup holds a dump, from which a restore rebuilds the data
# directory. See docs/reference/database-backups.md.
name: postgres-dump

services:
  db:
    image: ${POSTGRES_IMAGE:-postgres:18}
    user: postgres
    environment:
      POSTGRES_USER: app
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
      DUMP: /var/lib/postgresql/dump
      QUORATE_BACKUP_PRE: |
        set -e
        mkdir -p -m 700 "$$DUMP"
        cp "$$PGDATA"/*.conf "$$DUMP"
        pg_dumpall --username "$$POSTGRES_USER" --file "$$DUMP/all.sql"
      QUORATE_BACKUP_POST: rm -rf "$$DUMP"
      QUORATE_RESTORE: |
        set -e
        # Files that did not change during the backup are good, and may be newer than any dump.
        echo "$$QUORATE_RESTORED_CHANGED" | grep -qx /var/lib/postgresql || exit 0
        [ -s "$$DUMP/all.sql" ] || { echo "this backup has no dump; restore another"; exit 1; }
        # initdb creates this role.
        sed -i "1,/^-- Databases/{/^CREATE ROLE \"*$$POSTGRES_USER\"*;/d}" "$$DUMP/all.sql"
        rm -rf "$$PGDATA"
        eval initdb --no-sync --auth trust --username "$$POSTGRES_USER" "$$POSTGRES_INITDB_ARGS"
        cp "$$DUMP"/*.conf "$$PGDATA"
        pg_ctl start --options "-c listen_addresses= -c fsync=off -c archive_mode=off"
        psql --quiet --set ON_ERROR_STOP=1 --file "$$DUMP/all.sql" postgres "$$POSTGRES_USER"
        pg_ctl stop --timeout 3600
    # A dump that a crash or a restore has left must not get into a later backup.
    post_start:
      - command: [sh, -c, 'rm -rf "$$DUMP"']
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
