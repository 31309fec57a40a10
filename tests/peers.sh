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
# Needs apt-get and dpkg-deb, and no root.
set -euo pipefail
folder=${1:?usage: peers.sh FOLDER}
mkdir -p "$folder/bin"
folder=$(cd "$folder" && pwd)
# Two runs may happen at the same time. The second one then finds everything installed.
exec 9>"$folder/lock"
flock 9

for tool in apt-get dpkg-deb; do
  command -v "$tool" >/dev/null || {
    echo "peers.sh: $tool is missing. This script takes the peers from Debian's packages; elsewhere put consul 1.8.7," >&2
    echo "serf 0.9.4 and serf 0.10.1 into one folder as consul, serf and serf-0.10, and set LICTOR_PEERS to it." >&2
    exit 1
  }
done

# unpack SUITE PACKAGE…: unpacks packages of a Debian release to FOLDER/apt-SUITE/files. apt-get checks Debian's signature.
unpack() {
  local suite=$1 state=$folder/apt-$1 package
  shift
  mkdir -p "$state/lists/partial" "$state/cache/archives/partial"
  # Use the Debian mirror of this machine.
  local mirror
  mirror=$(apt-get indextargets --format '$(SITE)' 'Created-By: Packages' 'Origin: Debian' | grep -v security | head -n 1)
  [ -n "$mirror" ] || { echo "peers.sh: no Debian mirror is known here; run apt-get update first" >&2; exit 1; }
  printf 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] %s %s main\n' "$mirror" "$suite" \
    >"$state/sources.list"
  local options=(-oDir::Etc::SourceList="$state/sources.list" -oDir::Etc::SourceParts=/dev/null
                 -oDir::State::Lists="$state/lists" -oDir::Cache="$state/cache")
  [ "$(id -u)" != 0 ] || options+=(-oAPT::Sandbox::User=root)
  apt-get "${options[@]}" update -qq
  (cd "$state" && rm -f ./*.deb && apt-get "${options[@]}" download -qq "$@")
  for package in "$state"/*.deb; do
    dpkg-deb -x "$package" "$state/files"
  done
}

# install NAME SUITE PACKAGE [SUM]: stores the program of a package as NAME. SUM is the program's checksum on amd64, for
# programs whose version must not change.
install() {
  local name=$1 suite=$2 package=$3 sum=${4:-} state=$folder/apt-$2
  [ -x "$folder/bin/$name" ] && return
  unpack "$suite" "$package"
  if [ -n "$sum" ] && [ "$(dpkg --print-architecture)" = amd64 ]; then
    echo "$sum  $state/files/usr/bin/$package" | sha256sum --check --status || {
      echo "peers.sh: the program $package of Debian $suite does not match its checksum" >&2
      exit 1
    }
  fi
  [ "$name" != prometheus ] || mv "$state/files/usr/bin/promtool" "$folder/bin/"
  # Keep only the program. Moving it means that it is there completely or not at all.
  mv "$state/files/usr/bin/$package" "$folder/bin/$name"
  rm -rf "$state"
}

case ${2:-} in
  '')
    install consul bullseye consul
    install serf bookworm serf
    install serf-0.10 trixie serf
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
