# A guestbook: a Python front end, its entries in PostgreSQL, and a visit counter in Redis.
name: guestbook

services:
  web:
    build:
      context: web
      args:
        PYTHON_IMAGE: ${PYTHON_IMAGE:-python:3.13-slim}
    image: ${WEB_IMAGE:-guestbook-web:1}
    restart: always
    ports:
      - "${WEB_PORT:-8080}:8000"
    environment:
      DATABASE_HOST: postgres
      DATABASE_PASSWORD_FILE: /run/secrets/db-password
      REDIS_HOST: redis
    secrets: [db-password]
    networks: [storage, cache]
    read_only: true
    depends_on:
      db:
        condition: service_healthy
      redis:
        condition: service_healthy
    healthcheck:
      test: [CMD, python, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/health')"]
      interval: 10s
      timeout: 5s
      start_period: 30s
      start_interval: 2s
    deploy:
      replicas: ${WEB_REPLICAS:-2}
      update_config:
        order: start-first
      resources:
        limits:
          memory: 128M

  db:
    image: ${POSTGRES_IMAGE:-postgres:18}
    restart: always
    environment:
      QUORATE_BACKUP_PAUSE: 30s # makes volume backups consistent
      POSTGRES_USER: guestbook
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
    secrets: [db-password]
    volumes:
      - db-data:/var/lib/postgresql
    networks:
      storage:
        aliases: [postgres]
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, guestbook]
      interval: 2s
      timeout: 5s
      start_period: 60s

  redis:
    image: ${REDIS_IMAGE:-redis:8}
    restart: always
    networks: [cache]
    healthcheck:
      test: [CMD, redis-cli, ping]
      interval: 2s
      timeout: 5s
      start_period: 30s

# Only the front end is on both, so Redis and PostgreSQL cannot reach each other.
networks:
  storage:
  cache:

volumes:
  db-data:

secrets:
  db-password:
    file: db-password.txt
