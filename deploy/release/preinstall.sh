#!/bin/sh
# The package's files belong to these users. A removal keeps them, because they still own the data.
set -e
getent group moldau >/dev/null || groupadd --system moldau
getent passwd moldau >/dev/null ||
  useradd --system --gid moldau --home-dir /var/lib/moldau --shell /usr/sbin/nologin moldau
getent group moldau-connector >/dev/null || groupadd --system moldau-connector
getent passwd moldau-connector >/dev/null ||
  useradd --system --gid moldau-connector --home-dir /nonexistent --shell /usr/sbin/nologin moldau-connector
