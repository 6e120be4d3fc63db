#!/usr/bin/env bash
# Unpacks packages of another Debian release, without their dependencies: unpack.sh SUITE DIR PACKAGE...
# Uses the mirror that this system uses, and installs nothing.
set -euo pipefail

suite=$1 dir=$2 state=$(mktemp -d)
trap 'rm -r "$state"' EXIT
# shellcheck disable=SC1091
mirror=$(. /etc/os-release; apt-get update --print-uris | sed -n "s#^'\(.*\)/dists/$VERSION_CODENAME/InRelease'.*#\1#p")
[ -n "$mirror" ] || { echo "unpack.sh: apt knows no Debian mirror" >&2; exit 2; }
mkdir -p "$state"/{lists/partial,cache,debs} "$dir"
echo "deb [arch=amd64 signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror%%$'\n'*} $suite main" >"$state/sources"
: >"$state/status"
apt=(apt-get -qq -o "Dir::Etc::sourcelist=$state/sources" -o Dir::Etc::sourceparts=- -o "Dir::Cache=$state/cache"
    -o "Dir::State::lists=$state/lists" -o "Dir::State::status=$state/status" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update
(cd "$state/debs" && "${apt[@]}" download "${@:3}")
for deb in "$state"/debs/*.deb; do dpkg-deb -x "$deb" "$dir"; done
