services:
  web:
    ports: !override ["443:8443"]
    volumes: ["./static:/static:ro"]
    healthcheck: { test: [CMD, check, --deep] }
  worker: !reset null
---
services:
  web:
    deploy: { replicas: 3 }
