# Warren's image (docs/reference/containers.md). BASE may name any Debian 12 image that reaches a package mirror.
#   docker build -t warren .                             starts as user 999
#   docker build --target drop-in -t warren:drop-in .    starts as root, as RabbitMQ's image does
ARG BASE=debian:12-slim
FROM ${BASE} AS build
RUN apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends make >/dev/null
# Debian 12's GCC is too old. Its security updates have this compiler.
ENV CC=clang-22
WORKDIR /src
COPY deploy/dependencies deploy/dependencies.txt deploy/
RUN deploy/dependencies install server bundler modules
COPY Makefile .
COPY proto proto
COPY consensus consensus
COPY metastore metastore
COPY node node
# Without these flags, each tool would carry most of the server's code.
RUN make -s -j"$(nproc)" programs CFLAGS="-ffunction-sections -fdata-sections" LDFLAGS=-Wl,--gc-sections
COPY LICENSE .
COPY deploy/image deploy/image
RUN deploy/image/assemble build /image

FROM ${BASE} AS files
COPY deploy/image/prepare-base /tmp/prepare-base
RUN /tmp/prepare-base && rm /tmp/prepare-base
COPY --from=build /image/ /
ENV WARREN_DEFAULTS_FILE=/usr/share/warren/defaults.conf
ENV WARREN_OPTIONAL_VOLUME=/var/lib/rabbitmq/mnesia
ENV HOME=/var/lib/rabbitmq
ENV LANG=C.UTF-8
VOLUME /var/lib/warren
EXPOSE 1883 5551 5552 5671 5672 8883 15671 15672 15674 15675 15678 15691 15692 25672 61613 61614
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s CMD ["warrenctl", "-q", "check_ready"]
ENTRYPOINT ["docker-entrypoint.sh"]

# The entry point takes over the data folders, and then starts the node as user 999.
FROM files AS drop-in
ENV WARREN_DROP_ROOT=true
ENV WARREN_RABBITMQ_NAMES=true
ENV WARREN_DEFAULTS_FILE=/usr/share/warren/drop-in.conf

FROM files AS node
USER 999:999

# For scripts that ask for this target. The default image has `warrenctl migrate` too.
FROM node AS migrate

# The last stage is the default.
FROM node
