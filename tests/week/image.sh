#!/usr/bin/env bash
# Writes the file system of the week's PostgreSQL image as a tar archive. It is the stand-in of compose-images.sh,
# made smaller because every week pushes, loads and backs up the image and the database many times.
set -euo pipefail
image=$("$(dirname "$0")/../../tools/install/compose-images.sh" | sed -n 's/^POSTGRES_IMAGE=//p')
root=$(mktemp -d)
container=$(docker create --interactive --network none --user postgres --env PGDATA=/tmp/new "$image" sh -e)
trap 'rm -rf "$root"; docker rm --force "$container" >/dev/null' EXIT

docker start --attach --interactive "$container" >/dev/null <<'SCRIPT'
initdb --no-sync --auth trust --wal-segsize 1 -c 'listen_addresses=*' -c shared_buffers=8MB \
    -c min_wal_size=2MB -c max_wal_size=2MB -c io_method=sync -c log_checkpoints=off
printf '%s\n' 'host all app all password' 'host all all all trust' >>$PGDATA/pg_hba.conf
printf '%s\n' 'UPDATE pg_database SET datistemplate = false' 'DROP DATABASE template0' 'DROP DATABASE template1' |
    postgres --single -c exit_on_error=on postgres
SCRIPT
docker export "$container" | tar -x --numeric-owner -C "$root"

# Only initdb reads ICU's data.
icu=$(find "$root" -type f -name 'libicudata.so.*')
echo "char icudt${icu##*.}_dat[64];" | cc -shared -x c -o "$icu" -
find "$root" -type f \( -name 'libstdc++.so*' -o -name postgres \) -exec strip {} +

# Like the official image, it starts a new database in an empty directory, and reads the password only then.
cat >"$root/usr/local/bin/entrypoint" <<'SCRIPT'
#!/bin/sh -e
if [ ! -e /data/pg ]; then
    cp -a /tmp/new /data/pg
    echo "CREATE USER app PASSWORD '$POSTGRES_PASSWORD'" |
        su postgres -c '/usr/local/bin/postgres --single -c exit_on_error=on -D /data/pg postgres'
    su postgres -c '/usr/local/bin/initdb --sync-only /data/pg'
fi
exec su postgres -c 'exec /usr/local/bin/postgres -D /data/pg'
SCRIPT
chmod 755 "$root"
tar -c --numeric-owner -C "$root" .
