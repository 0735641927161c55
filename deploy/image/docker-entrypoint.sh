#!/bin/sh
# The image's entry point. Options are for the node. Anything else is a command, such as rabbitmq-server.
case ${1:--} in
  -*) exec warren "$@" ;;
  *) exec "$@" ;;
esac
