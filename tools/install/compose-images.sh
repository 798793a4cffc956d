#!/usr/bin/env bash
# Builds stand-ins for the official postgres, redis, nginx and python images, for the tests that run
# deploy/examples/guestbook, and prints the variables that make the example use them. They hold the
# real programs (conda-forge's servers, this machine's Python) and need no registry.
# Does nothing when they are up to date.
#
#   compose-images.sh [NAME...]    only these; mariadb, with Debian's server, is built only if it is named
set -euo pipefail
export PIP_ROOT_USER_ACTION=ignore

here=$(cd "$(dirname "$0")" && pwd)
requirements=$here/../../deploy/examples/guestbook/web/requirements.txt
tag=$(grep -E '^(postgres|redis|nginx) ' "$here/versions" | cat - "$0" "$requirements" | sha256sum | cut -c 1-12)
wanted=${*:-postgres redis nginx python}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Fills $root with busybox and the users of the official images.
add_base() {
    mkdir -p "$root"/{bin,etc,run,usr/local/bin}
    mkdir -m 1777 "$root/tmp"
    cp "$(command -v busybox)" "$root/bin/"
    busybox --list | grep -vx busybox | while read -r applet; do ln -s busybox "$root/bin/$applet"; done
    printf '%s\n' root:x:0:0::/:/bin/sh postgres:x:999:999::/:/bin/sh nobody:x:65534:65534::/:/bin/sh >"$root/etc/passwd"
    printf '%s\n' root:x:0: postgres:x:999: nogroup:x:65534: >"$root/etc/group"
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
}

# Copies files and their shared libraries to the paths that they have on this machine, because
# conda-forge's programs know where they were installed.
add_with_libraries() {
    { printf '%s\n' "$@"; ldd "$@" | grep -oP '/\S+(?= \(0x)'; } | sort -u | xargs -d '\n' -n 1 cp -L --parents -t "$root"
}

add_programs() {
    add_with_libraries "$@"
    ln -s "$@" "$root/usr/local/bin/"
}

fill_postgres() {
    local prefix
    prefix=$("$here/get.sh" --prefix postgres)
    add_programs "$prefix"/bin/{postgres,initdb,pg_ctl,pg_dump,pg_dumpall,pg_isready,psql}
    add_with_libraries "$prefix"/lib/{amcheck,plpgsql,dict_snowball}.so
    cp -rL --parents "$prefix"/share/{*.bki,*.sql,*.txt,*.sample,extension,timezonesets,tsearch_data,zoneinfo/UTC} "$root"
    install -d -m 1777 "$root/var/lib/postgresql"
    cat >"$root/usr/local/bin/entrypoint" <<'SCRIPT'
#!/bin/sh
set -eu
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA"
    chown postgres:postgres "$PGDATA"
    exec su -p postgres -c 'exec /usr/local/bin/entrypoint'
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --no-sync -E UTF8 -U "$POSTGRES_USER" --pwfile "$POSTGRES_PASSWORD_FILE" --auth-local trust ${POSTGRES_INITDB_ARGS:-}
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    [ "$POSTGRES_USER" = postgres ] || echo "CREATE DATABASE \"$POSTGRES_USER\"" | postgres --single postgres
    initdb --sync-only
fi
exec postgres -c 'listen_addresses=*'
SCRIPT
    chmod +x "$root/usr/local/bin/entrypoint"
}

fill_mariadb() {
    local packages libraries
    packages=$("$here/debian.sh" mariadb)
    libraries=usr/lib/$(uname -m)-linux-gnu
    LD_LIBRARY_PATH=$packages/$libraries add_programs "$packages"/usr/{sbin/mariadbd,bin/mariadb,bin/my_print_defaults}
    cp -a "$packages/usr" "$root"
    mkdir -p "$root/var/lib/mysql" "$root/run/mysqld"
    echo mysql:x:998:998::/:/bin/sh >>"$root/etc/passwd"
    # A small redo log, because each test backup reads all of it.
    printf '%s\n' '[mariadbd]' user=mysql skip-name-resolve innodb_log_file_size=8M >"$root/etc/my.cnf"
    install /dev/stdin "$root/usr/local/bin/entrypoint" <<'SCRIPT'
#!/bin/sh
set -eu
chown mysql /var/lib/mysql /run/mysqld
[ ! -d /var/lib/mysql/mysql ] || exec "$@"
mariadb-install-db --datadir=/var/lib/mysql --force --skip-test-db
echo "CREATE DATABASE $MARIADB_DATABASE;
ALTER USER root@localhost IDENTIFIED BY '$(cat "$MARIADB_ROOT_PASSWORD_FILE")';" >/tmp/init.sql
exec "$@" --init-file=/tmp/init.sql
SCRIPT
    install /dev/stdin "$root/usr/local/bin/healthcheck.sh" <<'SCRIPT'
#!/bin/sh
exec mariadb --password="$(cat "$MARIADB_ROOT_PASSWORD_FILE")" --execute 'DO 1'
SCRIPT
}

fill_redis() {
    local prefix
    prefix=$("$here/get.sh" --prefix redis)
    add_programs "$prefix"/bin/redis-{server,cli}
    mkdir "$root/data"
}

fill_nginx() {
    local prefix
    prefix=$("$here/get.sh" --prefix nginx)
    add_programs "$prefix/sbin/nginx"
    mkdir -p "$root/etc/nginx/conf.d" "$root$prefix/var/tmp/nginx"
    cat >"$root/etc/nginx/nginx.conf" <<'CONFIG'
daemon off;
user nobody nogroup;
pid /run/nginx.pid;
events {}
http {
    access_log off;
    include /etc/nginx/conf.d/*.conf;
}
CONFIG
}

# With pip and the example's requirements, so that its Dockerfile downloads nothing.
fill_python() {
    local python=/usr/bin/python3 packages=$root/usr/lib/python3/dist-packages stdlib
    local install=(-m pip install -q --disable-pip-version-check --no-warn-conflicts --only-binary :all: --target "$packages")
    stdlib=$($python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
    add_with_libraries $python "$stdlib"/lib-dynload/*.so
    ln -s $python "$root/usr/local/bin/python"
    tar -c -C / --exclude test --exclude 'config-3*' --exclude EXTERNALLY-MANAGED --exclude sitecustomize.py \
        "${stdlib#/}" | tar -x -C "$root"
    python3 "${install[@]}" pip
    # What the requirements need depends on the Python that runs them.
    PYTHONPATH=$packages $python "${install[@]}" --upgrade -r "$requirements"
}

# image NAME INSTRUCTION...
image() {
    local name=quorate-test-$1:$tag root=$scratch/$1 changes=() instruction
    [[ " $wanted " = *" $1 "* ]] || return 0
    echo "${1^^}_IMAGE=$name"
    docker image inspect "$name" >/dev/null 2>&1 && return
    echo "building $name" >&2
    add_base
    "fill_$1" >&2
    chmod -R a+rX "$root"
    for instruction in 'ENV PATH=/usr/local/bin:/usr/bin:/bin' "${@:2}"; do changes+=(--change "$instruction"); done
    tar -c -C "$root" --owner 0 --group 0 . | docker import "${changes[@]}" - "$name" >/dev/null
}

image postgres 'ENV PGDATA=/var/lib/postgresql/18/docker' 'CMD ["entrypoint"]'
image mariadb 'ENTRYPOINT ["entrypoint"]' 'CMD ["mariadbd"]'
image redis 'WORKDIR /data' 'CMD ["redis-server", "--protected-mode", "no"]'
image nginx 'CMD ["nginx", "-e", "stderr", "-c", "/etc/nginx/nginx.conf"]'
image python 'ENV PIP_NO_INDEX=1' 'CMD ["python"]'
