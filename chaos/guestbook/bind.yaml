# Moves the guestbook's database from its named volume to a directory of the project.
services:
  db:
    volumes: ["./postgres:/var/lib/postgresql"]

volumes: !reset {}
