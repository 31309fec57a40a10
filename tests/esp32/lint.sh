#!/usr/bin/env bash
# Checks the style and the types of the Python files beside it, and of the component for ESPHome. It first downloads into FOLDER:
#   ruff      MIT       lints and formatting
#   mypy      MIT       types
#   unicorn   GPL-2.0   for its types
# Usage: lint.sh FOLDER. If this machine cannot download them, the script prints the reason and ends with status 2.
set -euo pipefail
folder=$(realpath -m "${1:?usage: lint.sh FOLDER}")
packages=(ruff==0.17.8 mypy==2.5.0 unicorn==2.1.4)

cannot() { echo "$1" >&2; exit 2; }

python3 -m pip --version >/dev/null 2>&1 || cannot "python3 with pip is not installed"
mkdir -p "$folder"
# Two runs may happen at the same time.
exec 9>"$folder/lock"
flock 9

# mypy is compiled for one version of Python.
wanted="$(python3 --version) ${packages[*]}"
if [ "$(cat "$folder/installed" 2>/dev/null)" != "$wanted" ]; then
  rm -rf "$folder/installed" "$folder/packages"
  python3 -m pip install --quiet --disable-pip-version-check --no-compile --only-binary :all: --target "$folder/packages" \
    "${packages[@]}" >&2 || cannot "pip cannot download ${packages[*]}"
  echo "$wanted" >"$folder/installed"
fi

cd "$(dirname "$0")"
status=0
"$folder/packages/bin/ruff" check --no-cache . || status=1
"$folder/packages/bin/ruff" format --no-cache --diff . || status=1
# The cases of the boot have no annotations.
PYTHONPATH=$folder/packages python3 -m mypy --strict --cache-dir "$folder/cache" --exclude '(board|test_boot)\.py$' . || status=1

cd ../../agent-embedded/c/esphome
"$folder/packages/bin/ruff" check --no-cache . || status=1
"$folder/packages/bin/ruff" format --no-cache --diff . || status=1
# ESPHome publishes no types. Without explicit bases, mypy would take this folder for its package.
PYTHONPATH=$folder/packages python3 -m mypy --strict --cache-dir "$folder/cache" --ignore-missing-imports \
  --explicit-package-bases lictor || status=1
exit $status
