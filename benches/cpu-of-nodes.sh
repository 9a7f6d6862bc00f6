# shellcheck shell=bash
# For scripts beside this one that run redis-benchmark: finds the nodes, and counts their processor time.
command -v redis-benchmark >/dev/null || { echo "redis-benchmark is missing (Debian: apt install redis-tools)" >&2; exit 1; }
pids=${PIDS:-$(pgrep -f 'mydatastore serve' || true)}
[ -n "$pids" ] || { echo "no node is running: start one with 'cargo run --release -- lab'" >&2; exit 1; }
hertz=$(getconf CLK_TCK)

# User and system time of all nodes, in clock ticks.
ticks() {
    local total=0 stat
    for pid in $pids; do
        stat=$(sed 's/.*) //' "/proc/$pid/stat")
        # shellcheck disable=SC2086
        set -- $stat
        total=$((total + ${12} + ${13}))
    done
    echo "$total"
}
