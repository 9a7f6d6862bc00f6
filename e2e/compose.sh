#!/usr/bin/env bash
# Both deployments by Compose, as their files say: e2e/compose.sh [BINARY]
#
# Begins and ends with none: `down -v` deletes all that is in them. Needs a Docker engine, redis-cli, and the image
# `mydatastore:dev` or MYDATASTORE_IMAGE. The binary makes certificates (default: `mydatastore`).
set -euo pipefail
cd "$(dirname "$0")/.."
binary=${1:-mydatastore}
keys=300

for needed in docker curl redis-cli openssl "$binary"; do
    command -v "$needed" >/dev/null || {
        echo "$needed is needed" >&2
        exit 2
    }
done
docker info >/dev/null 2>&1 || {
    echo "the Docker engine does not answer: start it, or set DOCKER_HOST" >&2
    exit 2
}

say() { printf '== %s\n' "$*"; }
stores() { docker compose -f deploy/compose/compose.yaml "$@"; }
# A command for each number, in the place of `#`.
for_all() { for n in $(seq "$keys"); do echo "${1//#/$n}"; done | redis-cli -p 6380; }
# Everything that was written is there.
read_back() {
    [ "$(for_all 'GET e2e:#' | grep -c '^value-')" = "$keys" ] || {
        echo "keys are missing: $1" >&2
        exit 1
    }
}
refuses_strangers() {
    [[ $(env -u REDISCLI_AUTH redis-cli -p 6380 get e2e:1) == NOAUTH* ]] || {
        echo "a client without the password is served: $1" >&2
        exit 1
    }
}
work=$(mktemp -d)
clean() {
    stores down -v
    [ ! -e "$work/secure.yaml" ] || docker compose -f "$work/secure.yaml" down -v
    rm -rf "$work"
} >/dev/null 2>&1
trap clean EXIT
stores down -v >/dev/null 2>&1

say "up --wait"
stores up -d --wait --quiet-pull >/dev/null 2>&1
refuses_strangers "after the first up"
REDISCLI_AUTH=$(stores run --rm -T password 2>/dev/null)
export REDISCLI_AUTH
for_all 'SET e2e:# value-#' >/dev/null
read_back "after they were written"

say "the ports are on loopback, no log has the password, and Prometheus logs in"
for published in nginx:8080 nginx:6380 prometheus:9090 grafana:3000; do
    [ "$(stores port "${published%:*}" "${published#*:}")" = "127.0.0.1:${published#*:}" ]
done
[[ $(stores logs) != *"$REDISCLI_AUTH"* ]]
timeout 60 sh -c 'until curl -s "localhost:9090/api/v1/query?query=sum(up)" | grep -q \"5\"; do sleep 0.5; done'
stores run --rm -T bench bench --target nginx:6380 --seconds 1 >/dev/null

say "a store dies, and is started again"
died=$(stores ps -q store | head -1)
kill -9 "$(docker inspect -f '{{.State.Pid}}' "$died")" 2>/dev/null || docker kill "$died" >/dev/null
timeout 30 sh -c 'until [ "$(docker inspect -f "{{.RestartCount}}" "$0")" -gt 0 ]; do sleep 0.2; done' "$died"
read_back "after a store died"

say "down, and up again"
stores down >/dev/null 2>&1
stores up -d --wait >/dev/null 2>&1
read_back "after down and up"
refuses_strangers "after down and up"

say "each store is renewed, with other settings"
before=$(stores ps -q store | sort)
EPOCH_INTERVAL_MS=9000 ./dev.sh renew >/dev/null 2>&1
[ -z "$(comm -12 <(echo "$before") <(stores ps -q store | sort))" ]
read_back "after all were renewed"

say "TLS and users"
stores down -v >/dev/null 2>&1
cp deploy/compose/secure.yaml "$work"
mkdir "$work/secrets"
"$binary" cert authority --dir "$work/secrets" >/dev/null
"$binary" cert node store a b c --dir "$work/secrets" >/dev/null
for name in default shop; do openssl rand -hex 24 >"$work/secrets/$name.password"; done
chown 65532 "$work"/secrets/*
docker compose -f "$work/secure.yaml" run --rm shop 2>/dev/null
REDISCLI_AUTH=$(cat "$work/secrets/shop.password") \
    redis-cli --tls --cacert "$work/secrets/ca.crt" -h localhost -p 7101 --user shop set shop:a 1
echo "all of it works"
