services:
  common:
    environment: { LEVEL: common, ONLY_COMMON: 1 }
    healthcheck: { test: [CMD, check], interval: 5s }
  app:
    extends: common
    build: ./app
    volumes: ["./app:/app:ro", "./logs:/logs"]
