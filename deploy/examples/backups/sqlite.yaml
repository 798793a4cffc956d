# An application with an SQLite database, paused for the last pass of each backup. See
# docs/reference/database-backups.md.
name: sqlite

services:
  db:
    # Replace these three lines with your application.
    image: ${PYTHON_IMAGE:-python:3.13-slim}
    command: [python, -c, "import signal; signal.pause()"]
    init: true
    environment:
      QUORATE_BACKUP_PAUSE: 30s
    volumes:
      # The whole directory: the -wal or -journal file belongs to the database.
      - data:/data

volumes:
  data:
