# shellcheck shell=bash disable=SC2034
# The names of a release, for scripts that run in the repository's root.
# MDS_REPOSITORY, the repository's address, is the one setting. The others follow from it.

version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)

# The database's image. That of the operator adds "-operator".
image=mydatastore
if [[ ${MDS_REPOSITORY:-} =~ ^https://github\.com/([^/]+/[^/]+)/?$ ]]; then
    github=${BASH_REMATCH[1]}
    image=ghcr.io/${github,,}
fi

fail() {
    echo "$*" >&2
    exit 1
}
