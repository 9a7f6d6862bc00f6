# shellcheck shell=bash
# Which steps of .ci/run are to run, and on which crates. It follows .ci/steps.sh.
# shellcheck disable=SC2154 # That file sets `logs`.

steps=()
declare -A description_of=() prerequisite_of=()
# Each selected step, with the names of its crates. No names mean all crates.
declare -A selected=()
# A file with those names for each step whose last run has not passed.
unpassed=${CARGO_TARGET_DIR:-target}/ci/unpassed
# Exists while the last build is that of a run without arguments.
whole_build=${CARGO_TARGET_DIR:-target}/ci/whole-build

# define STEP DESCRIPTION [PREREQUISITE]: the prerequisite is a step whose output this one uses.
define() {
    steps+=("$1")
    description_of[$1]=$2
    prerequisite_of[$1]=${3:-}
}

usage() {
    cat <<'END'
usage: .ci/run [--dry-run] [--base COMMIT] [STEP | changed | failed]...

Without arguments, all steps run.

  changed           the steps and crates that the changed files can affect, committed or not
  failed            the steps whose last run has failed, or has not ended
  --base COMMIT     `changed` counts from where HEAD left COMMIT (the upstream branch, or else main)
  --dry-run         prints the selection, and runs nothing

Steps:
END
    local name
    for name in "${steps[@]}"; do printf '  %-17s %s\n' "$name" "${description_of[$name]}"; done
}

refuse() { { usage && printf '\n%s\n' "$1"; } >&2 && exit 2; }

is_step() { [ -n "$1" ] && [ -n "${description_of[$1]:-}" ]; }
is_selected() { [ -n "${selected[$1]+yes}" ]; }
has_all_crates() { is_selected "$1" && [ -z "${selected[$1]}" ]; }
builds_incrementally() { ! [ -e "$whole_build" ]; }

is_whole() {
    local name
    for name in "${steps[@]}"; do has_all_crates "$name" || return; done
}

# add STEP [CRATES]
add() {
    is_step "$1" || refuse "there is no step '$1'"
    if [ -z "${2:-}" ] || has_all_crates "$1"; then
        selected[$1]=
    else
        selected[$1]=$(xargs -n 1 <<<"${selected[$1]:-} $2" | sort -u | xargs)
    fi
    [ -z "${prerequisite_of[$1]}" ] || add "${prerequisite_of[$1]}"
}

add_all() {
    local name
    for name in "${steps[@]}"; do add "$name"; done
}

# add_changed [BASE]
add_changed() {
    local lines name crates
    lines=$(python3 -B .ci/changed.py "$@") || exit 2
    while read -r name crates; do
        case $name in
            '') ;;
            all) add_all ;;
            *) add "$name" "$crates" ;;
        esac
    done <<<"$lines"
}

add_failed() {
    local name
    for name in "${steps[@]}"; do
        ! [ -e "$unpassed/$name" ] || add "$name" "$(<"$unpassed/$name")"
    done
}

print_selection() {
    local name
    for name in "${steps[@]}"; do
        ! is_selected "$name" || echo "$name${selected[$name]:+ ${selected[$name]}}"
    done
}

# select_steps ARGUMENT...: fills `selected` from the arguments of .ci/run, and exits if nothing is to run.
select_steps() {
    local words=() base=() is_dry=no name
    while [ $# -gt 0 ]; do
        case $1 in
            -h | --help) usage && exit ;;
            --dry-run) is_dry=yes ;;
            --base) [ $# -gt 1 ] || refuse "--base needs a commit"; base=("$2") && shift ;;
            *) words+=("$1") ;;
        esac
        shift
    done
    [ "${#base[@]}" = 0 ] || [[ " ${words[*]} " == *" changed "* ]] || refuse "--base belongs to 'changed'"
    [ "${#words[@]}" -gt 0 ] || add_all
    for name in "${words[@]}"; do
        case $name in
            changed) add_changed "${base[@]}" ;;
            failed) add_failed ;;
            *) add "$name" ;;
        esac
    done
    if [ "$is_dry" = yes ]; then
        print_selection && exit
    elif [ "${#selected[@]}" = 0 ]; then
        printf 'no step is selected\n\n0 passed, 0 failed, 0 skipped\n' && exit
    fi

    mkdir -p "$unpassed" || exit
    for name in "${!selected[@]}"; do echo "${selected[$name]}" >"$unpassed/$name"; done
    # `failed` goes on with the build of the run before it.
    case ${words[*]} in
        '') touch "$whole_build" ;;
        failed) ;;
        *) rm -f "$whole_build" ;;
    esac
}

# run STEP COMMAND...: runs the step if it is selected, and notes for `failed` what is left of it.
run() {
    is_selected "$1" || return 0
    step "$@" && rm -f "$unpassed/$1" && return
    local crates
    # shellcheck disable=SC2016 # Cargo prints the backquote.
    crates=$(sed -n 's/^error: [a-z]*test failed, to rerun pass `-p \([^ ]*\) .*/\1/p' "$logs/$1.log")
    # Only these steps take crates, and name each that has failed. After an error of the compiler, some have not run.
    if [[ $1 == tests || $1 == long-tests ]] && [ -n "$crates" ] && ! grep -q '^error: could not compile' "$logs/$1.log"; then
        echo "$crates" >"$unpassed/$1"
    fi
    return 1
}
