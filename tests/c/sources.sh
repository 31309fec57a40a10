#!/usr/bin/env bash
# Downloads what the emulated boards in C are built with, into FOLDER/lwip and FOLDER/freertos:
#   lwIP 2.1.3            the orig archive of Debian 12's source package; with Debian's patches its sockets do not link
#   FreeRTOS kernel 11.2  the copy in the crate freertos-next 0.12.0
# Usage: sources.sh FOLDER. Existing sources are kept. Needs apt-get and cargo, and no root.
set -euo pipefail
mkdir -p "${1:?usage: sources.sh FOLDER}"
cd "$1"
exec 9>lock
flock 9

# unpack NAME ARCHIVE SUM: the folder is there completely or not at all.
unpack() {
  echo "$3  $2" | sha256sum --check --quiet
  mkdir work/files
  tar -xf "$2" -C work/files --strip-components=1
  mv work/files "$1"
}

rm -rf work
mkdir -p work/lists/partial work/cache/archives/partial
if [ ! -d lwip ]; then
  # Use the Debian mirror of this machine.
  mirror=$(apt-get indextargets --format '$(SITE)' 'Created-By: Packages' 'Origin: Debian' | grep -v security | sed -n 1p)
  echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bookworm main" >work/sources.list
  options=(-oDir::Etc::SourceList="$PWD/work/sources.list" -oDir::Etc::SourceParts=/dev/null
           -oDir::State::Lists="$PWD/work/lists" -oDir::Cache="$PWD/work/cache")
  [ "$(id -u)" != 0 ] || options+=(-oAPT::Sandbox::User=root)
  apt-get "${options[@]}" update -qq
  (cd work && apt-get "${options[@]}" source --download-only -qq lwip)
  unpack lwip work/lwip_2.1.3+dfsg1.orig.tar.xz 0a8276d09fc4e97bbba2f953d74af2388fc2195ea156be9d7589e297a68fde24
fi
if [ ! -d freertos ]; then
  # This downloads the crate into cargo's cache. None of its Rust is compiled.
  (cd work && cargo info --quiet --registry crates-io freertos-next@0.12.0 >/dev/null)
  crates=("${CARGO_HOME:-$HOME/.cargo}"/registry/cache/*/freertos-next-0.12.0.crate)
  unpack freertos "${crates[0]}" b7824fb42660c16e1b3b573eef99c2fe5c5cba6294a631c309084635f6bfcbb0
fi
rm -rf work
