#!/usr/bin/env bash
# Copies the cluster's scheduled backups to an rclone remote, such as an S3 bucket. Skips those that are there, and deletes nothing.
# TROUPEMQ_URL and the other variables of docs/cli.md name the cluster and the login.
#
# usage: copy-backups.sh REMOTE:PATH
set -euo pipefail

if [ $# != 1 ]; then
  echo "usage: copy-backups.sh REMOTE:PATH" >&2
  exit 2
fi
remote=${1%/}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
status=0

rclone mkdir --quiet "$remote"
present=$(rclone lsf "$remote")
# A backup that is "in progress" or "failed" has no usable file.
ids=$(troupemq backup list | awk '$1 ~ /-scheduled$/ && $2 ~ /^(completed|restore)$/ { print $1 }')
if [ -z "$ids" ]; then
  echo "copy-backups.sh: the cluster has no scheduled backup; check the schedule with: troupemq backup list" >&2
  exit 1
fi
for id in $ids; do
  file=$id.backup
  if grep -q -x -F "$file" <<<"$present"; then
    continue
  fi
  if troupemq backup download "$id" --output "$work/$file" >/dev/null && rclone moveto "$work/$file" "$remote/$file"; then
    echo "copied $file"
  else
    status=1
  fi
done
exit "$status"
