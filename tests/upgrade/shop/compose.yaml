x-idle: &idle
  image: base:1
  command: [sleep, "86400"]
  stop_grace_period: 1s

services:
  web:
    build: .
    ports: ["8080:8000"]
    x-quorate: {host: shop.example.com}
    deploy: {mode: global}
  # Runs only for a moment, to show that `up` can change the project.
  extra:
    <<: *idle
    deploy: {replicas: "${EXTRA:-0}"}
  # Backed up on request and restored, by an upgraded agent and by the old one.
  store-m2:
    <<: *idle
    volumes: ["store-m2:/data"]
    deploy: {placement: {constraints: [node.hostname == m2]}}
  store-m4:
    <<: *idle
    volumes: ["store-m4:/data"]
    deploy: {placement: {constraints: [node.hostname == m4]}}
  # Backed up only by its schedule.
  archive:
    <<: *idle
    volumes: ["archive:/data"]
    deploy: {placement: {constraints: [node.hostname == m3]}}

volumes: {store-m2: {}, store-m4: {}, archive: {}}
