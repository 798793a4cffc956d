# Interpolation, and the syntax and precedence of environment files.
name: ${NAME:-unnamed}
services:
  app:
    image: example.test/app:${TAG}
    hostname: ${COMPOSE_PROJECT_NAME}
    env_file:
      - service.env
      - { path: absent.env, required: false }
      - { path: raw.env, format: raw }
    environment:
      PLAIN: $SET ${SET}x $SET.x $UNSET.
      ESCAPED: $$SET $${SET} $$$SET $ $1
      DEFAULTS: ${SET:-d} ${EMPTY:-d} ${UNSET:-d} ${SET-d} ${EMPTY-d} ${UNSET-d}
      REPLACEMENTS: ${SET:+r} ${EMPTY:+r} ${UNSET:+r} ${SET+r} ${EMPTY+r} ${UNSET+r}
      REQUIRED: ${SET:?missing} ${EMPTY?missing}
      NESTED: ${UNSET:-${EMPTY:-${SET}-inner}-outer}
      DERIVED: ${DERIVED}
      OVERRIDDEN: compose
      REMOVED:
