# Warren's image: the programs, the libraries they load and a small shell. It runs as an ordinary user.
# BASE may name any Debian 12 image that reaches a package mirror; it serves the build alone.
#   docker build -t warren .
ARG BASE=debian:12-slim
FROM ${BASE} AS build
RUN apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends make >/dev/null
WORKDIR /src
COPY Makefile .
RUN make -s deps
COPY . .
RUN make -s -j"$(nproc)" programs && deploy/image/assemble build /image && install -d -m750 /empty

FROM scratch AS node
COPY --from=build /image/ /
COPY --from=build --chown=999:999 /empty/ /var/lib/warren/
COPY --from=build --chown=999:999 /empty/ /var/lib/rabbitmq/
# A new volume takes the owner of the folder that it covers, and belongs to root if the image has none.
COPY --from=build --chown=999:999 /empty/ /var/lib/rabbitmq/mnesia/
COPY --from=build --chown=999:999 /empty/ /var/log/warren/
COPY --from=build --chown=999:999 /empty/ /var/log/rabbitmq/
ENV WARREN_DEFAULTS_FILE=/usr/share/warren/defaults.conf
ENV WARREN_OPTIONAL_VOLUME=/var/lib/rabbitmq/mnesia
ENV HOME=/var/lib/rabbitmq
USER 999:999
VOLUME /var/lib/warren
EXPOSE 1883 5551 5552 5671 5672 8883 15671 15672 15674 15675 15678 15692 25672 61613 61614
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s CMD ["warrenctl", "-q", "check_ready"]
ENTRYPOINT ["docker-entrypoint.sh"]

# For scripts that ask for this target. The default image has `warrenctl migrate` too.
FROM node AS migrate

# The last stage is the default.
FROM node
