# MariaDB with InnoDB tables, paused for the last pass of each backup. See docs/reference/database-backups.md.
name: mariadb

services:
  db:
    image: ${MARIADB_IMAGE:-mariadb:10.11}
    # The kernel completes asynchronous writes even while the server is paused.
    command: [mariadbd, --innodb-use-native-aio=0]
    environment:
      MARIADB_DATABASE: app
      MARIADB_ROOT_PASSWORD_FILE: /run/secrets/db-password
      QUORATE_BACKUP_PAUSE: 30s
    secrets: [db-password]
    volumes:
      - data:/var/lib/mysql
    healthcheck:
      test: [CMD, healthcheck.sh, --connect, --innodb_initialized]
      interval: 2s
      start_period: 60s

volumes:
  data:

secrets:
  db-password:
    environment: DB_PASSWORD
