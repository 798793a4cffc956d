services:
  web:
    command: serve --reload
    build: { target: development }
    environment:
      LEVEL: override
    labels:
      removed: !reset null
    ports: ["80:80", "9229:9229"]
    dns: [10.0.0.2]
    volumes: ["./src:/app"]
    depends_on:
      db: { condition: service_healthy }
