services:
  db:
    image: example.test/db:${DB_TAG}
    environment: [SET]
    volumes: ["data:/data", "./init:/init:ro"]
volumes:
  data:
