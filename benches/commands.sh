#!/usr/bin/env bash
# What commands that read before they write cost beside SET and GET, by redis-benchmark against a running lab:
# operations a second, latency, and the CPU that all nodes spent per operation.
#
#   cargo run --release -- lab --epoch-interval-ms 900000    # in one terminal; epochs as in a real cluster
#   benches/commands.sh    # in another; needs redis-benchmark (Debian: redis-tools)
#
# Environment: PORT (7101), CLIENTS (50), OPS (60000); ELEMENTS (0), which the long collections have before;
# PIDS, the processes to count in the place of the nodes: those of a Redis and its replicas, to compare.
set -euo pipefail
case "${1:-}" in -h | --help) sed -n '2,9s/^# \{0,1\}//p' "$0"; exit 0 ;; esac
port=${PORT:-7101} clients=${CLIENTS:-50} ops=${OPS:-60000} elements=${ELEMENTS:-0}
# shellcheck source=benches/cpu-of-nodes.sh
source "$(dirname "$0")/cpu-of-nodes.sh"

# measure NAME RANGE COMMAND...: __rand_int__ is a number below RANGE.
measure() {
    local name=$1 range=$2 before after line rps p50 p99
    shift 2
    before=$(ticks)
    line=$(redis-benchmark -p "$port" -c "$clients" -r "$range" -n "$ops" --csv "$@" | tail -1) || {
        echo "$name: redis-benchmark broke off" >&2
        return
    }
    after=$(ticks)
    # The command is the first field, and may have commas of its own.
    line=${line#*\",}
    line=${line//\"/}
    IFS=, read -r rps _ _ p50 _ p99 _ <<<"$line"
    awk -v name="$name" -v rps="$rps" -v p50="$p50" -v p99="$p99" \
        -v us="$(((after - before) * 1000000 / hertz / ops))" \
        'BEGIN { printf "%-34s %10.0f %8s %8s %8d\n", name, rps, p50, p99, us }'
}

# fill COMMAND KEY WORD...: some of the elements that a long collection has before, 20 with each command.
fill() {
    local command=$1 key=$2 words=()
    shift 2
    for _ in {1..20}; do words+=("$@"); done
    if ((elements >= 20)); then
        redis-benchmark -p "$port" -c 20 -r 1000000000 -n "$((elements / 20))" -q \
            "$command" "$key" "${words[@]}" >/dev/null
    fi
}

element=$(printf 'x%.0s' {1..40})
printf '%-34s %10s %8s %8s %8s\n' command ops/s 'p50 ms' 'p99 ms' 'CPU us'
measure "SET" 100000 SET key:__rand_int__ "$element"
measure "GET" 100000 GET key:__rand_int__
measure "INCR, 100,000 keys" 100000 INCR count:__rand_int__
redis-benchmark -p "$port" -c "$clients" -r 10000 -n 60000 -q INCR again:__rand_int__ >/dev/null
measure "INCR, 10,000 keys again" 10000 INCR again:__rand_int__
measure "INCR, one key" 1 INCR count
measure "HSET, 100,000 hashes" 100000 HSET hash:__rand_int__ field "$element"
redis-benchmark -p "$port" -c "$clients" -r 10000 -n 60000 -q HSET small:__rand_int__ field "$element" >/dev/null
measure "HSET, 10,000 hashes again" 10000 HSET small:__rand_int__ field "$element"
lock="if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end return 0"
sha=$(redis-cli -p "$port" SCRIPT LOAD "$lock")
keep=(EVALSHA "$sha" 1 lock:__rand_int__ mine 600000)
redis-benchmark -p "$port" -c "$clients" -r 10000 -n 60000 -q SET lock:__rand_int__ mine PX 600000 >/dev/null
redis-benchmark -p "$port" -c "$clients" -r 10000 -n 60000 -q "${keep[@]}" >/dev/null
measure "EVALSHA, 10,000 locks kept" 10000 "${keep[@]}"
job=$(redis-cli -p "$port" SCRIPT LOAD "return redis.call('HSET', KEYS[1] .. redis.call('INCR', KEYS[2]), 'data', ARGV[1])")
ops=$((ops / 10)) clients=1 measure "EVALSHA, jobs in one pipeline" 1 -P 50 EVALSHA "$job" 2 '{q}job' '{q}id' "$element"
measure "HSET, one hash of 100" 100 HSET short:hash __rand_int__ "$element"
measure "ZADD, one sorted set of 100" 100 ZADD short:sorted __rand_int__ member:__rand_int__
measure "LPUSH, one list from none" 1 LPUSH short:list "$element"
measure "RPOP, the same list" 1 RPOP short:list
fill HSET hash __rand_int__ "$element"
measure "HSET, a long hash" 1000000000 HSET hash __rand_int__ "$element"
measure "HGET, the same hash" 1000000000 HGET hash __rand_int__
fill LPUSH list "$element"
measure "LPUSH, a long list" 1 LPUSH list "$element"
measure "RPOP, the same list" 1 RPOP list
fill ZADD sorted __rand_int__ member:__rand_int__
measure "ZADD, a long sorted set" 1000000000 ZADD sorted __rand_int__ member:__rand_int__
measure "SET, once more" 100000 SET key:__rand_int__ "$element"
