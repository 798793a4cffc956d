# shellcheck shell=bash
# A ledger of transfers in PostgreSQL, MariaDB or SQLite, and its checker. The caller sets the array
# `in_db` to a command that runs its arguments in the database's container.

in_db=()
accounts=4096

sqlite_client='
import sqlite3, sys, time
db = sqlite3.connect("/data/app.db", timeout=60, isolation_level=None)
db.create_function("sleep", 1, time.sleep)
db.execute("PRAGMA journal_mode=WAL")
for line in sys.stdin:
    for row in db.execute(line):
        print(*row, flush=True)
'

use_engine() { # use_engine RECIPE
    case $1 in
        postgres*)
            client=(psql -qAt -F ' ' -v ON_ERROR_STOP=1 -U app)
            nap='SELECT pg_sleep(0.02);'
            checkpoint='CHECKPOINT;'
            integrity="SET client_min_messages = warning; CREATE EXTENSION IF NOT EXISTS amcheck;
                SELECT 'ok' FROM pg_index WHERE indrelid IN ('accounts'::regclass, 'ledger'::regclass)
                HAVING count(bt_index_check(indexrelid, true, true)) = 4;"
            ;;
        mariadb)
            client=(mariadb --unbuffered --skip-column-names "--password=$DB_PASSWORD" app)
            nap='DO sleep(0.02);'
            checkpoint='FLUSH TABLES accounts, ledger FOR EXPORT; UNLOCK TABLES;'
            checkpoint+=' SET GLOBAL innodb_max_dirty_pages_pct = 0;'
            integrity='CHECK TABLE accounts, ledger EXTENDED;'
            ;;
        sqlite)
            client=(python -c "$sqlite_client")
            nap='SELECT sleep(0.02);'
            checkpoint='PRAGMA wal_checkpoint(TRUNCATE);'
            integrity='PRAGMA integrity_check;'
            ;;
    esac
}

sql() { printf '%s\n' "$@" | timeout 120 "${in_db[@]}" "${client[@]}"; }

create_ledger() {
    local size statements=(
        'CREATE TABLE accounts (id int PRIMARY KEY, balance bigint, filler text);'
        'CREATE INDEX by_balance ON accounts (balance);'
        'CREATE TABLE ledger (id int PRIMARY KEY, token int UNIQUE, payer int, payee int, amount int);'
        'CREATE TABLE after_backup (id int);'
        "INSERT INTO accounts VALUES (0, 0, '$(printf '%0500d' 0)');"
    )
    for ((size = 1; size < accounts; size *= 2)); do
        statements+=("INSERT INTO accounts SELECT id + $size, 0, filler FROM accounts;")
    done
    sql "${statements[@]}"
}

transfers() { # transfers LAST_ID
    local id payer payee amount
    for ((id = $1 + 1; ; id++)); do
        payer=$((RANDOM % accounts)) payee=$((RANDOM % accounts)) amount=$((RANDOM + 1))
        # The nap is inside the transaction, so that most backups catch one half done.
        printf '%s\n' 'BEGIN;' "UPDATE accounts SET balance = balance - $amount WHERE id = $payer;" "$nap" \
            "UPDATE accounts SET balance = balance + $amount WHERE id = $payee;" \
            "INSERT INTO ledger VALUES ($id, $((id * 7919 % 1000003)), $payer, $payee, $amount);" \
            'COMMIT;' "SELECT 'committed $id';" || return 0
        ((id % 5)) || echo "$checkpoint"
    done
}

# Starts a background job that makes transfers until stop_writer.
start_writer() { # start_writer LOG
    local last
    last=$(sql 'SELECT count(*) FROM ledger;')
    : >"$1"
    "${in_db[@]}" sh -c "echo kill \$\$ >/tmp/stop-writer; exec \"\$@\"" - "${client[@]}" < <(transfers "$last") >>"$1" 2>&1 &
    writer=$!
}

# In the container too, where the client would work through its buffered input.
stop_writer() {
    timeout 120 "${in_db[@]}" sh /tmp/stop-writer </dev/null
    kill "$writer" 2>/dev/null || true
}

acknowledged() { awk '$1 == "committed" { id = $2 } END { print id + 0 }' "$1"; } # acknowledged LOG

# Prints each violation, and fails if there is one.
check_ledger() { # check_ledger ACKNOWLEDGED_ID
    local found
    found=$(sql \
        "SELECT 'missing or duplicate accounts', count(*) FROM accounts HAVING count(filler) <> $accounts OR count(DISTINCT id) <> $accounts;" \
        "SELECT 'wrong total', sum(balance) FROM accounts HAVING sum(balance) <> 0;" \
        "SELECT 'balances differ from the ledger', count(*) FROM accounts HAVING sum(id * balance) <> (SELECT sum((payee - payer) * amount) FROM ledger);" \
        "SELECT 'missing or duplicate transfers', count(*) FROM ledger HAVING count(amount) <> max(id) OR count(DISTINCT token) <> max(id);" \
        "SELECT 'lost acknowledged transfers after', count(*) FROM ledger HAVING count(*) < $1;" \
        "$integrity") || return
    ! grep -viE '^(.*\sstatus\s)?ok$' <<<"$found"
}
