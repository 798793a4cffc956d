# Puts nginx in front of deploy/examples/guestbook.
services:
  nginx:
    image: ${NGINX_IMAGE}
    restart: always
    ports: ["${NGINX_PORT}:80"]
    volumes: ["./nginx.conf:/etc/nginx/conf.d/default.conf:ro"]
    networks: [front]
    depends_on:
      web:
        condition: service_healthy
    deploy:
      replicas: 2

  web:
    ports: !reset []
    networks: [front]

networks:
  front:
