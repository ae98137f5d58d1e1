#!/bin/sh
# An upgrade runs this script too. For a removal, dpkg passes "remove" and rpm passes 0.
set -e
case $1 in
remove | 0)
  if [ -d /run/systemd/system ]; then
    systemctl stop 'moldau-connector@*.service'
    systemctl disable moldau-connector@.service
    systemctl disable --now moldau.service
  fi
  ;;
esac
