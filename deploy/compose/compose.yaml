# Three masters on one Docker host. See README.md.
x-image: &image
  image: quorate:${QUORATE_VERSION:?set QUORATE_VERSION to the tag of the image}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-master: &master
  <<: *image
  restart: unless-stopped
  depends_on:
    certificates: {condition: service_completed_successfully}
  entrypoint:
    - /usr/bin/quorate
    - master
    - --cluster-id=compose
    - --data-dir=/var/lib/quorate/master
    - --listen=0.0.0.0:7001
    - --peer-listen=0.0.0.0:7101
    - --initial-masters=m1=https://m1:7001,https://m1:7101;m2=https://m2:7001,https://m2:7101;m3=https://m3:7001,https://m3:7101

services:
  # Creates the CA, the certificates and the encryption key, and keeps those that exist.
  certificates:
    <<: *image
    command:
      - certificates
      - --dir=/var/lib/quorate
      - --master=m1=m1,127.0.0.1
      - --master=m2=m2,127.0.0.1
      - --master=m3=m3,127.0.0.1
    # Mounted here first, the new volume belongs to the image's user.
    volumes: ["pki:/var/lib/quorate"]
    network_mode: none

  m1:
    <<: *master
    command: [--name=m1, --tls-dir=/pki/m1]
    volumes: ["m1:/var/lib/quorate", "pki:/pki"]
    ports: ["127.0.0.1:7001:7001"]

  m2:
    <<: *master
    command: [--name=m2, --tls-dir=/pki/m2]
    volumes: ["m2:/var/lib/quorate", "pki:/pki"]
    ports: ["127.0.0.1:7002:7001"]

  m3:
    <<: *master
    command: [--name=m3, --tls-dir=/pki/m3]
    volumes: ["m3:/var/lib/quorate", "pki:/pki"]
    ports: ["127.0.0.1:7003:7001"]

  cli:
    <<: *image
    profiles: [cli]
    environment:
      QUORATE_CLUSTER: /cluster
    volumes: ["./cluster.json:/cluster/cluster.json:ro", "pki:/cluster/pki:ro"]

volumes:
  pki:
  m1:
  m2:
  m3:
