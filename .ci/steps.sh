# shellcheck shell=bash
# What .ci/run and .ci/nightly share: steps, the table of their results, and the installation of programs.
logs=$(mktemp -d) || exit
trap 'rm -rf "$logs"' EXIT
programs=${TMPDIR:-/tmp}/mydatastore-ci-$UID

# step NAME COMMAND...: runs the command in a subshell, and notes its result and duration.
step() {
    local step_name=$1 began=$SECONDS result=ok reasons=
    shift
    printf '\n== %s\n' "$step_name"
    "$@" 2>&1 | tee "$logs/$step_name.log" || result=FAILED
    if [ "$result" = ok ] && [ -e "$logs/$step_name.left-out" ]; then
        result=partly reasons=" ($(paste -sd ';' "$logs/$step_name.left-out"))"
    fi
    printf '%-6s %5d s  %s\n' "$result" $((SECONDS - began)) "$step_name$reasons" | tee -a "$logs/results"
    [ "$result" != FAILED ]
}

# Prints the table, and fails if a step has failed.
results() {
    printf '\n== all steps, in %d s\n' "$SECONDS"
    cat "$logs/results" && ! grep -q '^FAILED' "$logs/results"
}

has() { command -v "$1" >/dev/null; }
as_root() { if [ "$UID" = 0 ]; then "$@"; else sudo --preserve-env env "PATH=$PATH" "$@"; fi; }

# lacks FACILITY WHAT: succeeds if the machine lacks the facility, and then makes the step `partly`, without WHAT.
# These are the only reasons to leave something out. A step installs all else that it needs, or fails.
lacks() {
    case $1 in
        micromamba) has micromamba ;;
        namespaces) unshare --map-root-user --net --pid --mount-proc --fork ip link add name lan type bridge ;;
        Docker) docker info >/dev/null 2>&1 ;;
        *) echo "$1 is no reason to leave out $2" ;;
    esac && return 1
    echo "no $1, so without $2" | tee -a "$logs/$step_name.left-out"
}

# debian PACKAGE...: installs those that are missing.
debian() {
    local package missing=()
    for package; do
        [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
    done
    [ "${#missing[@]}" = 0 ] || {
        as_root apt-get update -qq &&
            as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq "${missing[@]}"
    }
}

# from_debian PROGRAM [PACKAGE]
from_debian() { has "$1" || debian "${2:-$1}"; }

# from_conda PROGRAM PACKAGE: puts the program first on the PATH of this step.
from_conda() {
    [ -x "$programs/$1/bin/$1" ] || micromamba create --quiet -y -p "$programs/$1" -c conda-forge "$2" >&2 || return
    PATH=$programs/$1/bin:$PATH
}

# Debian's Node.js is too old.
has_node() { has npm && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'; }
lacks_node() { ! has_node && lacks micromamba "Node.js 26"; }
with_node() { has_node || from_conda node 'nodejs=26'; }

# `valkey` and `redis VERSION` print the path of their server.
valkey() { (from_conda valkey-server valkey-server && command -v valkey-server); }
redis() {
    local prefix=$programs/redis-$1
    [ -x "$prefix/bin/redis-server" ] || micromamba create --quiet -y -p "$prefix" -c conda-forge "redis-server=$1" >&2 || return
    echo "$prefix/bin/redis-server"
}

# serving READY SERVER... -- COMMAND...: starts the server, and runs the command once the server has printed READY.
# Tests empty databases, so they must not reach another server that has the port.
serving() {
    local ready=$1 server=() log pid status=0
    shift
    while [ "$1" != -- ]; do server+=("$1") && shift; done
    shift
    log=$(mktemp -p "$logs") || return
    "${server[@]}" >"$log" 2>&1 &
    pid=$!
    until grep -qs "$ready" "$log"; do
        kill -0 "$pid" 2>/dev/null || { cat "$log" && return 1; }
        sleep 0.1
    done
    "$@" || status=1
    kill "$pid"
    wait "$pid"
    return "$status"
}

# with_redis SERVER [OPTION...] -- COMMAND...: runs the command beside a new Redis on port 29379.
with_redis() {
    serving 'Ready to accept connections' "$1" --port 29379 --bind 127.0.0.1 --save '' --dir "$(mktemp -d -p "$logs")" "${@:2}"
}

# tests COMMAND...: runs a cargo command, and fails if that has run no test, as after a filter has gone stale.
tests() {
    local output
    output=$(mktemp -p "$logs") || return
    "$@" | tee "$output" || return
    grep -q '^test result: ok. [1-9]' "$output" || { echo "no test has run: $*" && false; }
}
