# Short and long forms of the keys in the model.
name: Forms.Sample

x-defaults: &defaults
  image: example.test/app:1.0
  restart: on-failure:3
  labels: [tier=back, empty]

services:
  web:
    <<: *defaults
    build:
      context: ./web
      dockerfile: Containerfile
      args: [MODE=release, SET, UNSET]
      target: final
      additional_contexts: [assets=../assets, base=docker-image://example.test/base]
      secrets: [token]
      shm_size: 64m
    command: serve --title "two words" 'single "quoted"' back\ slash "" --cost=$$5
    entrypoint: [/init, --]
    environment:
      NUMBER: 8080
      FLOAT: 1.50
      OCTAL: 0755
      BOOLEAN: True
      WORD: yes
      EMPTY: ""
      SET:
      UNSET:
    ports:
      - 3000
      - 22:22
      - 8000-8002:9000-9002
      - 7000-7010:70
      - 127.0.0.1:53:53/udp
      - 127.0.0.1::54
      - "[::1]:6001:6001"
      - { target: 443, published: 8443, host_ip: 0.0.0.0, mode: host, name: tls, app_protocol: https }
    expose: [4000, 4001-4002/udp]
    volumes:
      - /anonymous/
      - data:/data:nocopy
      - ./conf:/etc/app:ro
      - ../shared:/shared:rw,rshared
      - ~/cache:/cache:cached
      - { type: bind, source: ./strict, target: /strict, bind: { create_host_path: false } }
      - { type: volume, source: data, target: /part, read_only: true, volume: { subpath: part } }
      - { type: tmpfs, target: /scratch, tmpfs: { size: 1.5m, mode: 01777 } }
    tmpfs: /run:size=1m
    networks:
      front:
      back:
        aliases: [www, www.internal]
    links: ["db:database"]
    depends_on:
      db: { condition: service_healthy, restart: true }
      migrate: { condition: service_completed_successfully, required: false }
    extra_hosts: ["one:10.0.0.1", "two=[::2]", "gateway:host-gateway"]
    dns: 10.0.0.53
    configs: [settings, { source: settings, target: /etc/settings, mode: 0440, uid: "10" }]
    secrets: [token, { source: shared, target: renamed, mode: "0400" }]
    healthcheck:
      test: curl -f http://localhost/ || exit 1
      interval: 1m30s
      timeout: 1.5s
      start_period: 1h
      retries: "5"
    deploy:
      replicas: 2
      resources:
        limits: { cpus: "0.25", memory: 1.5GiB }
        reservations: { cpus: 0.1, memory: 20M }
      placement:
        constraints: [node.labels.disk == ssd]
        preferences: [{ spread: node.labels.zone }]
      update_config: { order: start-first, parallelism: 2, delay: 10s }
      restart_policy: { condition: on-failure, max_attempts: 3 }
    post_start: [{ command: touch "/run/is up" }]
    stop_grace_period: 1d2h
    cap_add: [NET_ADMIN]
    sysctls: [net.core.somaxconn=1024]
    read_only: "true"

  db:
    <<: *defaults
    user: "999:999"
    command: ""
    networks: [back]
    extra_hosts: { many: [10.0.0.2, 10.0.0.3] }
    healthcheck: { test: [CMD, ready, --quiet] }
    mem_limit: 512m
    cpus: 1.5
    shm_size: 1gb

  migrate:
    build: .
    command: migrate up && never-run
    network_mode: service:db
    volumes_from: ["files:ro"]

  files:
    <<: *defaults
    volumes: ["old:/files"]
    devices: [/dev/dri, "/dev/ttyUSB0:/dev/serial:rw", { source: /dev/a, target: /dev/b, permissions: r }]
    gpus: all
    deploy:
      update_config: { failure_action: rollback, monitor: 90s }
      resources: { reservations: { devices: [{ driver: nvidia, count: 2, capabilities: [gpu] }] } }

networks:
  front:
  back: { internal: true, labels: { zone: inner } }
volumes:
  data: { labels: [backup=daily] }
  old: { external: true, name: legacy }
configs:
  settings: { content: "user=${SET}\n" }
secrets:
  token: { environment: SET }
  shared: { file: ./shared.txt }
