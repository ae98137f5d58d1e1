#!/usr/bin/env bash
# Usage: generate.sh DIR
# Writes the generated files of the archives and packages to DIR. goreleaser runs it in the repository's root.
set -euo pipefail
dir=$1

mkdir -p "$dir/completions"
for shell in bash zsh fish; do
  go run -trimpath ./cmd/moldau completion $shell >"$dir/completions/moldau.$shell"
done
for unit in moldau.service moldau-connector@.service; do
  sed 's|/usr/local/bin/|/usr/bin/|; /^# Install as/d' "deploy/systemd/$unit" >"$dir/$unit"
done
deploy/release/licenses.sh linux darwin windows >"$dir/THIRD_PARTY_LICENSES"
