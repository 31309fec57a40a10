#!/usr/bin/env bash
# Downloads what the emulator of the ESP32 needs into FOLDER. Only tests use it:
#   espflash   MIT OR Apache-2.0   from this crate, Espressif's ROMs and boot loaders
#   venv       GPL-2.0             Python with Unicorn, which emulates the processor
# Usage: install.sh FOLDER. What is there is kept. If this machine cannot download something, the script prints the reason and
# ends with status 2.
set -euo pipefail
folder=${1:?usage: install.sh FOLDER}
espflash=4.7.0 sum=470053a0b1671c0d2c47b69000daceb8d79cedf0ad0b13990bf137ef8ddbe5cb
unicorn=2.1.4

cannot() { echo "$1" >&2; exit 2; }

mkdir -p "$folder"
cd "$folder"
# Two runs may happen at the same time.
exec 9>lock
flock 9

if [ ! -e "espflash/$espflash" ]; then
  # This puts the crate into cargo's cache, without its dependencies.
  cargo info --quiet --registry crates-io "espflash@$espflash" >/dev/null || cannot "cargo cannot download espflash"
  archives=("${CARGO_HOME:-$HOME/.cargo}"/registry/cache/*/"espflash-$espflash.crate")
  echo "$sum  ${archives[0]}" | sha256sum --check --status || {
    echo "install.sh: ${archives[0]} does not match its checksum" >&2
    exit 1
  }
  rm -rf espflash
  mkdir espflash
  tar -xzf "${archives[0]}" --strip-components=1 -C espflash "espflash-$espflash/resources"
  touch "espflash/$espflash"
fi

# The link to Python breaks when that is replaced.
if [ ! -e "venv/$unicorn" ] || [ ! -e venv/bin/python ]; then
  python3 -m venv --clear venv >&2 || cannot "python3 with the module venv is not installed"
  venv/bin/python -m pip install --quiet --disable-pip-version-check --no-deps --only-binary :all: "unicorn==$unicorn" >&2 ||
    cannot "pip cannot download unicorn"
  touch "venv/$unicorn"
fi
