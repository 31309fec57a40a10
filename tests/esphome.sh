#!/usr/bin/env bash
# Installs ESPHome from PyPI into FOLDER, a virtual environment, with the first suitable Python of this machine. PYTHON names
# another one. Only tests use it.
# Usage: esphome.sh FOLDER. If this machine cannot install it, the script prints the reason and ends with status 2.
set -euo pipefail
folder=$(realpath -m "${1:?usage: esphome.sh FOLDER}")
version=2026.10.0

cannot() { echo "$1" >&2; exit 2; }

mkdir -p "$(dirname "$folder")"
# Two runs may happen at the same time.
exec 9>"$folder.lock"
flock 9
# The link to Python breaks when that is replaced.
[ -e "$folder/$version" ] && [ -e "$folder/bin/python" ] && exit

is_suitable='import sys, ensurepip; sys.exit(not (3, 12) <= sys.version_info[:2] <= (3, 14))'
for python in ${PYTHON:+"$PYTHON"} python3 python3.{14,13,12} "${PYENV_ROOT:-$HOME/.pyenv}"/versions/3.1[432]*/bin/python; do
  "$python" -c "$is_suitable" 2>/dev/null || continue
  "$python" -m venv --clear "$folder" >&2
  "$folder/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile "esphome==$version" >&2 ||
    cannot "pip cannot download ESPHome $version"
  touch "$folder/$version"
  exit
done
cannot "ESPHome $version needs Python 3.12, 3.13 or 3.14 with the module venv. Put one on the PATH, or name it in PYTHON"
