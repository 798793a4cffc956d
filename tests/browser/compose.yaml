# The project that test_projects.py looks at. It sets DATA to a temporary directory.
name: guestbook
services:
  web_app:
    image: quorate-demo-web:1
    command: [sh, -c, 'trap exit TERM; httpd -p 8080 -h /www; n=0; while [ ! -e /tmp/exit ]; do n=$$((n + 1)); echo "request $$n"; sleep 0.5; done; echo last words']
    ports: ["8080"]
    x-quorate: {host: guestbook.example.com}
    deploy: {replicas: 2}
  db:
    image: quorate-demo-web:1
    command: [sh, -c, 'trap exit TERM; echo ready for connections; while :; do sleep 1; done']
    volumes: ["entries:/var/lib/db", "${DATA}:/backups"]
    tmpfs: [/run/db]
  migrate:
    image: quorate-demo-web:1
    command: [echo, applied 3 migrations]
    restart: "no"
volumes:
  entries:
