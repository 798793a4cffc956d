# shellcheck shell=bash
# A deploy fails at each of its steps in turn.

# shellcheck source=tests/releases/observe.sh
. tests/releases/observe.sh

part_failures() {
    play failed_build failed_push refused_secret failed_migration refused_write failed_start failed_healthcheck
}
part_steps() { play failure_before_the_commit_point failures_after_the_commit_point; }
part_data() { play database_stays database_goes_back environment_goes_back; }

expect_early_failure() { # expect_early_failure PATTERN
    local before
    before=$(container_ids .)
    expect "up fails, and says why" exits_with_1 "$1" up bob
    expect "no container has changed" same "$before" container_ids .
    expect_unchanged
}

expect_undone() { # expect_undone PATTERN
    local before
    before=$(container_ids '^(db|web)$')
    expect "up fails, and says why" exits_with_1 "$1" up bob
    expect_newest Failed bob
    expect "the history says why" prints "$1" releases 'last.Error'
    expect_unchanged
    expect "db and web have kept their containers" same "$before" container_ids '^(db|web)$'
}

failed_build() {
    change bob bad-build
    at bob sh -c 'echo RUN exit 42 >>web/Dockerfile'
    expect_early_failure 'code: 42'
    at bob git checkout --quiet web/Dockerfile
}

# A push exports the image to TMPDIR.
failed_push() {
    change bob bad-push
    expect "the build succeeds" compose bob build
    tmpdir=/missing expect_early_failure 'failed to export .* to /missing'
}

refused_secret() {
    change bob bad-secret
    expect "a quota forbids new Secrets" shop apply -f - \
        <<<'{"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "full"}, "spec": {"hard": {"secrets": "0"}}}'
    expect "it has counted them" eventually prints '"used"' shop get resourcequota full -o json
    expect_early_failure 'exceeded quota'
    expect "the quota is deleted" shop delete resourcequota full
}

failed_migration() {
    change bob bad-migration 'MIGRATION=echo no such column; exit 3'
    expect_undone 'no such column'
}

# From here on, worker has been replaced when web fails.
refused_write() {
    expect "a policy demands a review" quorate apply -f - <tests/releases/policy.yaml
    change bob bad-write REVIEW=pending
    expect_undone 'bob needs a review'
}

failed_start() {
    change bob bad-start WEB_SHELL=no-such-shell
    expect_undone no-such-shell
}

failed_healthcheck() {
    change bob bad-health HEALTH_PATH=missing HEALTH_RETRIES=1
    expect_undone 'error.*web.*healthcheck'
}

fail_steps() { on 1 sh -c "echo $* >$faults/fault"; }

failure_before_the_commit_point() {
    change bob bad-record
    fail_steps Record
    expect_early_failure 'injected failure'
    expect_newest Failed bob
    fail_steps
}

failures_after_the_commit_point() {
    change bob retried
    fail_steps Apply Finish
    expect "up succeeds" up bob
    expect "although both steps have failed once" eventually on 1 sh -c "ls $faults/*.Apply.fail $faults/*.Finish.fail"
    fail_steps
    expect_newest Succeeded bob
    expect_running retried
}

database_stays() {
    local number
    number=$(current)
    change bob bad-schema SCHEMA=held MIGRATION=false
    expect "up fails, and names the command that goes back" exits_with_1 "quorate compose .*rollback $number\b" up bob
    expect_newest Failed bob
    expect "db stays on the data that it may have migrated" eventually same held page db
    expect "the history says so" prints 'db keeps its new version' releases 'last.Error'
    expect "and calls no release current" same false releases 'any(.Current)'
    expect "the other services are as before" serves "$previous"
    expect "that command succeeds" compose bob rollback "$number"
    expect_database_back held
}

database_goes_back() {
    change bob bad-schema-undone SCHEMA=undone MIGRATION=false DB_FAILURE_ACTION=rollback
    expect "up fails" exits_with_1 'error.*migrate' up bob
    expect_newest Failed bob
    expect_database_back undone
}

# The action `continue` is ignored, so the default applies.
environment_goes_back() {
    change bob bad-environment SCHEMA=default MIGRATION=false DB_FAILURE_ACTION=continue
    expect "up fails" exits_with_1 'rolled back to what ran before' up bob
    expect_newest Failed bob
    expect_database_back default
}

expect_database_back() { # expect_database_back FAILED_SCHEMA
    expect "db is back" eventually same original page db
    expect "what the failed version wrote is still there" prints "^$1\$" page db data/starts
    expect_unchanged
}
