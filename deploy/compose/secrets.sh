#!/bin/sh
# The secrets of compose.yaml. It runs in nginx's image, because the nodes' image has no shell.
#
# They are in the volume of the nodes, so they stay and go with the data. Only built-in commands
# get a secret as an argument, so the process list shows none.
set -eu

data=${DATA:-/data}
monitoring=${MONITORING:-/monitoring}
secrets=$data/secrets
# While this file exists, the cluster is not given the password.
unprotected=$secrets/unprotected
attempts_max=300

fail() {
    echo "$*" >&2
    exit 1
}

hex() { od -An -v -tx1 | tr -d ' \n'; }
random() { head -c 32 /dev/urandom | hex; }

# replace FILE, with standard input. A crash leaves the old file or the whole new one.
replace() {
    cat >"$1.new"
    sync "$1.new"
    mv "$1.new" "$1"
    sync "$(dirname "$1")"
}

# token SCRATCH-FILE: what `mydatastore token --new` prints, 32 bytes and 4 of their SHA-256.
token() {
    head -c 32 /dev/urandom >"$1"
    echo "mds1-$(hex <"$1")$(sha256sum <"$1" | cut -c 1-8)"
    rm "$1"
}

has_nodes() { [ -n "$(find "$data" -mindepth 1 -maxdepth 1 -name '[0-9]*')" ]; }

prepare() {
    for name in prometheus grafana; do
        [ -s "$monitoring/$name" ] || random | replace "$monitoring/$name"
    done
    [ ! -d "$secrets" ] || return 0
    new=$secrets.new
    rm -rf "$new"
    mkdir "$new"
    random >"$new/password"
    if has_nodes; then
        # An earlier release has created this cluster, and its clients know no password.
        touch "$new/unprotected" "$new/node.toml"
    else
        token "$new/random" >"$new/token"
        printf 'token_file = "%s"\ntls_nodes = "required"\n' "$secrets/token" >"$new/node.toml"
        chown 65532:65532 "$data" "$new/token"
        chmod 400 "$new/token"
    fi
    sync "$new" "$new"/*
    mv "$new" "$secrets"
    sync "$data"
}

# set_user LOGIN-FILE NAME RULES. A cluster without a password accepts any login.
set_user() {
    login=$(printf 'default:%s' "$(cat "$1")" | base64 -w 0)
    curl --config - --silent --show-error --fail --output /dev/null --max-time 20 \
        --retry 10 --retry-delay 1 --request PUT "http://store:8101/v1/users/$2" <<CONFIG
header = "Authorization: Basic $login"
data = [$3]
CONFIG
}

# The rules that make the content of a file a user's only password.
only() { printf '"resetpass","#%s"' "$(sha256sum <"$1" | cut -c 1-64)"; }

# Takes the password from standard input. It is stored only once the cluster accepts it.
set_password() {
    IFS= read -r password || true
    password=$(printf %s "$password" | tr -d '\r')
    [ -n "$password" ] || fail "give the password on standard input"
    prepare
    next=$secrets/next
    printf %s "$password" >"$next"
    if has_nodes; then
        # The second attempt is for a password that was set with `mydatastore user set`.
        set_user "$secrets/password" default "$(only "$next")" 2>/dev/null ||
            set_user "$next" default "$(only "$next")" ||
            fail "nothing has changed: the nodes must run, and accept the stored or the given password"
    fi
    replace "$secrets/password" <"$next"
    rm -f "$next" "$unprotected"
}

# Whether some node answers a client that does not log in.
is_open() {
    addresses=$(getent ahostsv4 store | cut -d ' ' -f 1 | sort -u)
    [ -n "$addresses" ] || return 0
    for address in $addresses; do
        if curl --silent --fail --output /dev/null --max-time 2 "http://$address:8101/v1/users"; then
            return 0
        fi
    done
    return 1
}

apply() {
    rules='"nopass"'
    [ -e "$unprotected" ] || rules=$(only "$secrets/password")
    set_user "$secrets/password" default "$rules"
    set_user "$secrets/password" compose-prometheus "$(only "$monitoring/prometheus")"',"on","+mds.metrics"'
    if [ -e "$unprotected" ]; then
        echo "This cluster has no password. For one, run this, and then up again:"
        echo "  docker compose -f deploy/compose/compose.yaml run --rm password on"
        return
    fi
    # A change of a user takes a moment to reach all nodes.
    attempts=1
    while is_open; do
        [ "$attempts" -lt "$attempts_max" ] || fail "a node still asks for no password"
        attempts=$((attempts + 1))
        sleep 0.2
    done
    echo "The user default has a password. To read it:"
    echo "  docker compose -f deploy/compose/compose.yaml run --rm password"
}

case ${1:-} in
    prepare) prepare ;;
    apply) apply ;;
    show)
        [ -d "$secrets" ] || fail "there is no cluster yet: run up first"
        [ ! -e "$unprotected" ] || fail "this cluster has no password"
        printf '%s\n' "$(cat "$secrets/password")"
        ;;
    grafana) printf '%s\n' "$(cat "$monitoring/grafana")" ;;
    set) set_password ;;
    on)
        prepare
        rm -f "$unprotected"
        ;;
    off)
        prepare
        touch "$unprotected"
        ;;
    *) fail "usage: password [show | grafana | set | on | off]" ;;
esac
