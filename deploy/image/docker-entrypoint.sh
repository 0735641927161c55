#!/bin/sh
# The image's entry point, which is also its rabbitmq-server. Options are for the node, and anything else is a
# command.
set -eu

case ${0##*/}:${1:--} in
  rabbitmq-server:* | docker-entrypoint.sh:-*) set -- warren "$@" ;;
esac

# Only the target drop-in sets the variable. As in RabbitMQ's image, a command such as a shell stays root. A node
# that it starts with rabbitmq-server comes through here again.
if [ "${WARREN_DROP_ROOT:-}" != true ] || [ "${1##*/}" != warren ] || [ "$(id -u)" != 0 ]; then
  exec "$@"
fi

as_user='setpriv --reuid 999 --regid 999 --clear-groups --inh-caps -all --no-new-privs'
if ! $as_user true; then
  echo "Cannot change from root to user 999. Allow the capabilities CHOWN, SETUID and SETGID, or run the" \
    "container as user 999." >&2
  exit 77
fi
# Symbolic links are not followed. If a file cannot be taken over and the node needs it, the node says so.
find /var/lib/rabbitmq /var/lib/warren ! -user 999 -execdir chown -h 999:999 {} + ||
  echo "Warning: user 999 could not take over all of the data folders." >&2
exec $as_user "$@"
