#!/usr/bin/env bash
# Installs the real agents that the tests run against, from Debian's own packages, without touching the system:
#   consul     1.8.7   from bullseye, the version whose wire protocols Lictor speaks
#   serf       0.9.4   from bookworm, with the older message format of memberlist
#   serf-0.10  0.10.1  from trixie, with the newer one
# If NAME is prometheus or rabbitmq, it installs only that program, which uses Consul's HTTP API:
#   prometheus 2.24.1  from bullseye
#   rabbitmq   3.10.8  from bookworm, with Erlang, in FOLDER/rabbitmq
# If NAME is pico-sdk, it installs only the sources of the Pico SDK 2.1.1 from trixie, in FOLDER/pico-sdk.
# Usage: peers.sh FOLDER [NAME]. The other programs are in FOLDER/bin. Existing programs are kept.
# Needs apt-get and dpkg-deb, as Debian and Ubuntu have them, and no root.
# If something cannot be downloaded, the script prints the reason and ends with status 100. For each of the three agents,
# the reason is also in FOLDER/bin/NAME.missing, with which tests skip themselves.
set -euo pipefail
folder=${1:?usage: peers.sh FOLDER}
mkdir -p "$folder/bin"
folder=$(cd "$folder" && pwd)
# Two runs may happen at the same time. The second one then finds everything installed.
exec 9>"$folder/lock"
flock 9

unavailable=100
# Debian moves a release from its mirrors to this place some time after its support has ended.
archive=http://archive.debian.org/debian
keyring=usr/share/keyrings/debian-archive-keyring.gpg
# Without a network, apt-get gives up soon.
apt=(apt-get -qq -oAcquire::Retries=1 -oAcquire::http::Timeout=30 -oAPT::Update::Error-Mode=any)
[ "$(id -u)" != 0 ] || apt+=(-oAPT::Sandbox::User=root)

# borrow PACKAGE STATE: unpacks a package of this machine's own distribution to STATE/PACKAGE.
borrow() {
  mkdir -p "$2/$1" && (cd "$2/$1" && "${apt[@]}" download "$1" && dpkg-deb -x ./*.deb .)
}

# mirror STATE: prints this machine's mirror of Debian. Ubuntu has none, but its debootstrap knows Debian's default.
mirror() {
  apt-get indextargets --format '$(SITE)' 'Created-By: Packages' 'Origin: Debian' | awk '!/security/ && !found++' | grep . ||
    { borrow debootstrap "$1" >&2 && sed -n 's/^DEF_MIRROR="\(.*\)"$/\1/p' "$1/debootstrap/usr/sbin/debootstrap"; }
}

# download STATE SUITE PACKAGE…: downloads packages of a Debian release to STATE. apt-get checks Debian's signature.
download() {
  local state=$1 suite=$2 site
  shift 2
  mkdir -p "$state/lists/partial" "$state/cache/archives/partial" "$state/keys"
  if [ -f "/$keyring" ]; then
    cp "/$keyring" "$state/keys" || return
  else
    borrow debian-archive-keyring "$state" && cp "$state/debian-archive-keyring/$keyring" "$state/keys" || return
  fi
  local options=(-oDir::Etc::SourceList="$state/sources.list" -oDir::Etc::SourceParts=/dev/null
                 -oDir::Etc::Trusted=/dev/null -oDir::Etc::TrustedParts="$state/keys"
                 -oDir::State::Lists="$state/lists" -oDir::Cache="$state/cache")
  for site in $(mirror "$state") "$archive"; do
    echo "From $site"
    echo "deb $site $suite main" >"$state/sources.list"
    if "${apt[@]}" "${options[@]}" update && (cd "$state" && "${apt[@]}" "${options[@]}" download "$@"); then
      return
    fi
  done
  return 1
}

# unpack SUITE PACKAGE…: unpacks packages of a Debian release to FOLDER/apt-SUITE/files. If they cannot be downloaded,
# it prints the reason, sets `why` to it, and returns the status `unavailable`.
unpack() {
  local suite=$1 state=$folder/apt-$1 package
  shift
  rm -rf "$state"
  mkdir -p "$state"
  if ! command -v apt-get >/dev/null || ! command -v dpkg-deb >/dev/null; then
    why="$1 of Debian $suite cannot be downloaded without apt-get and dpkg-deb"
  elif download "$state" "$suite" "$@" >"$state/log" 2>&1; then
    for package in "$state"/*.deb; do
      dpkg-deb -x "$package" "$state/files" || exit 1
    done
    return
  else
    cat "$state/log" >&2
    # The first error of each site.
    why="$1 of Debian $suite cannot be downloaded:$(awk '/^From / { n = 0 } sub(/^E:/, "") && !n++ { printf "%s", $0 }' "$state/log")"
  fi
  echo "peers.sh: $why" >&2
  rm -rf "$state"
  return $unavailable
}

# install NAME SUITE PACKAGE [SUM]: stores the program of a package as NAME. SUM is the program's checksum on amd64, for
# programs whose version must not change.
install() {
  local name=$1 suite=$2 package=$3 sum=${4:-} state=$folder/apt-$2
  [ -x "$folder/bin/$name" ] && return
  unpack "$suite" "$package" || return
  if [ -n "$sum" ] && [ "$(dpkg --print-architecture)" = amd64 ]; then
    echo "$sum  $state/files/usr/bin/$package" | sha256sum --check --status || {
      echo "peers.sh: the program $package of Debian $suite does not match its checksum" >&2
      exit 1
    }
  fi
  [ "$name" != prometheus ] || mv "$state/files/usr/bin/promtool" "$folder/bin/" || exit 1
  # Keep only the program. Moving it means that it is there completely or not at all.
  mv "$state/files/usr/bin/$package" "$folder/bin/$name" || exit 1
  rm -rf "$state"
}

# agent NAME SUITE PACKAGE: installs one of the three agents, or notes why that is not possible.
agent() {
  rm -f "$folder/bin/$1.missing"
  if ! install "$@"; then
    echo "$why" >"$folder/bin/$1.missing"
    return $unavailable
  fi
}

case ${2:-} in
  '')
    # Each comes from another release, so they share no files.
    downloads=()
    agent consul bullseye consul & downloads+=($!)
    agent serf bookworm serf & downloads+=($!)
    agent serf-0.10 trixie serf & downloads+=($!)
    status=0 is_broken=
    for download in "${downloads[@]}"; do
      wait "$download" || { status=$?; [ $status = $unavailable ] || is_broken=1; }
    done
    [ -z "$is_broken" ] || exit 1
    if [ $status != 0 ]; then
      echo "peers.sh: if this machine has no package lists yet, run apt-get update. Or put Consul 1.8.7, Serf 0.9.4 and" >&2
      echo "Serf 0.10.1 into one folder as consul, serf and serf-0.10, and set LICTOR_PEERS to it." >&2
      exit $status
    fi
    ;;
  prometheus)
    # The same package has promtool.
    [ -x "$folder/bin/promtool" ] || rm -f "$folder/bin/prometheus"
    install prometheus bullseye prometheus 7dfad7f49eaf24b6c89ccd94917559c2d59750c8a0947786b9f4a9b0072908f7
    ;;
  rabbitmq)
    # Installed as usual, it would start at once, and listen on all addresses.
    if [ ! -d "$folder/rabbitmq" ]; then
      unpack bookworm rabbitmq-server \
        erlang-{asn1,base,crypto,eldap,inets,mnesia,os-mon,parsetools,public-key,runtime-tools,ssl,syntax-tools,tools,xmerl}
      files=$folder/apt-bookworm/files
      # Erlang's start script has the folder in which the package is usually installed.
      sed -i "s|ROOTDIR=/usr|ROOTDIR=$folder/rabbitmq|" "$files/usr/lib/erlang/bin/erl"
      mv "$files/usr" "$folder/rabbitmq"
      rm -rf "$folder/apt-bookworm"
    fi
    exit
    ;;
  pico-sdk)
    if [ ! -d "$folder/pico-sdk" ]; then
      unpack trixie pico-sdk-source
      mv "$folder/apt-trixie/files/usr/src/pico-sdk" "$folder/pico-sdk"
      rm -rf "$folder/apt-trixie"
    fi
    exit
    ;;
  *) echo "peers.sh: $2 is not in the list of this script" >&2; exit 1 ;;
esac
ls "$folder/bin"
