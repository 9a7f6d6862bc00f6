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

# The highlights of this version and what needs action, from the change log. Its relative links become text.
changes() {
    printf '\n## Highlights\n'
    awk -v heading="## $version " '
        /^## / { is_wanted = index($0, heading) == 1; next }
        /^### / && $0 != "### What needs action" { is_wanted = 0 }
        is_wanted' CHANGELOG.md | sed -E 's/\[([^]]*)\]\([^):]*\)/\1/g; s/^### /## /'
}

# describe FOLDER: writes the checksums of its packages, and the release notes.
describe() {
    (cd "$1" && sha256sum mydatastore*"$version"* >SHA256SUMS)
    sed "s|@VERSION@|$version|g; s|@IMAGE@|$image|g" deploy/NOTES.md >"$1/NOTES.md"
    changes >>"$1/NOTES.md"
}

fail() {
    echo "$*" >&2
    exit 1
}

[[ ! ${MDS_REPOSITORY:-} =~ \.git/?$ ]] || fail "MDS_REPOSITORY is the address of the repository's web page: remove .git"
