# shellcheck shell=bash
# Runs the code blocks of a page of the manual, in order, on the machines of tests/machines/lab.sh.
# The prompt `all#` stands for every node.

# shellcheck source=tests/machines/lab.sh
. tests/machines/lab.sh

# Another test may set this before it calls read_tutorial.
page=docs/tutorial.md
# What the commands of the last block printed.
printed=
# Text that is replaced in commands, and its replacement.
declare -A placeholders=()

# Fills `blocks` and `headings` with the paragraphs that have prompts, and the heading above each.
read_tutorial() {
    local line heading previous
    blocks=() headings=() next_block=0
    while IFS= read -r line; do
        if [[ $line = '## '* ]]; then
            heading=${line#'## '}
        elif [[ $line =~ ^\ {4}(m[0-9]#|all#|ws\$)\  ]]; then
            [ -n "$previous" ] || blocks+=("") headings+=("$heading")
            blocks[-1]+=${line:4}$'\n'
        fi
        previous=$line
    done <"$page"
}

# As in one terminal, the directory and exported variables last from one command to the next.
ws() { # ws COMMAND_LINE
    on $workstation bash -ec ". ~/.session; $1
        { export -p; echo cd \$PWD; } >~/.session"
}

at_prompt() { # at_prompt PROMPT COMMAND_LINE
    if [ "$1" = 'ws$' ]; then ws "$2"; else on "${1:1:1}" bash -ec "$2"; fi
}

run_on_node() { run_line "m$2#" "$1"; } # run_on_node COMMAND_LINE MACHINE

run_line() { # run_line PROMPT COMMAND_LINE
    if [ "$1" = 'all#' ]; then
        everywhere run_on_node "$2"
    # These machines have no SSH server.
    elif [[ $1 != 'ws$' && $2 =~ ^scp\ -r\ root@192\.0\.2\.([0-9]):([^ ]+)\ ([^ ]+)$ ]]; then
        local from=${BASH_REMATCH[1]} source=${BASH_REMATCH[2]} target=${BASH_REMATCH[3]}
        on "$from" tar -c -C "$source" . | at_prompt "$1" "mkdir $target; tar -x -C $target"
    else
        at_prompt "$1" "$2" </dev/null
    fi
}

follow() { # follow HEADING: runs the next block, which must be under that heading
    local lines line prompt command text output
    [ "${headings[next_block]:-}" = "$1" ] || fail "the next block of $page is not under \"$1\""
    mapfile -t lines <<<"${blocks[next_block++]%$'\n'}"
    printed=
    for line in "${lines[@]}"; do
        prompt=${line%% *} command=${line#* }
        for text in "${!placeholders[@]}"; do command=${command//"$text"/${placeholders[$text]}}; done
        echo "      $line"
        output=$(run_line "$prompt" "$command" 2>&1) || fail "$command"$'\n'"$output"
        [ -z "${QUORATE_TEST_VERBOSE:-}" ] || echo "$output"
        [[ $command != 'quorate token create'* ]] || placeholders[TOKEN]=$(grep '^quorate-join-' <<<"$output")
        printed+=$output$'\n'
    done
}

shows() { prints "$1" echo "$printed"; } # shows PATTERN: the last block printed a line that matches

write_file() { # write_file NAME: from the fenced block whose first line is a comment with that name
    sed -n "/^# $1\$/,/^\`\`\`/{/^\`\`\`/!p}" "$page" | ws "cat >$1; test -s $1"
}

followed_all() { [ "$next_block" = ${#blocks[@]} ]; }

load_public_images() { load_image python:3.13-slim $workstation && load_image postgres:18 $workstation && load_image redis:8 $workstation; }
