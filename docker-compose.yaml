# Three nodes on a network and volumes of their own. AMQP is on 5672, 5673 and 5674 of this host and the stream
# protocol on 5552, 5553 and 5554, for this host only.
#   docker-compose up -d --build
#   docker-compose exec n1 warrenctl cluster_status
# `docker-compose down` keeps the data, `down -v` deletes it. For more than a trial: change the secret, replace the user guest
# (deploy/README.md) and set WARREN_LISTEN=0.0.0.0 so that other hosts can connect. Stream clients on other hosts
# also need WARREN_STREAM_HOST, the name by which they reach this one.
version: "3.7"

x-node: &node
  image: ${WARREN_IMAGE:-warren}
  build: .
  networks: [warren]
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  WARREN_CLUSTER_SECRET: ${WARREN_CLUSTER_SECRET:-compose-trial}
  STREAM_ADVERTISED_HOST: ${WARREN_STREAM_HOST:-localhost}

# The host name makes the node's name (warren@n1), which its data belongs to.
services:
  n1:
    <<: *node
    hostname: n1
    environment:
      <<: *environment
      STREAM_ADVERTISED_PORT: ${WARREN_STREAM_PORT_N1:-5552}
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PORT_N1:-5672}:5672"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STREAM_PORT_N1:-5552}:5552"
    volumes: ["n1:/var/lib/warren", "./deploy/compose.conf:/etc/warren/warren.conf:ro"]
  n2:
    <<: *node
    hostname: n2
    environment:
      <<: *environment
      STREAM_ADVERTISED_PORT: ${WARREN_STREAM_PORT_N2:-5553}
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PORT_N2:-5673}:5672"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STREAM_PORT_N2:-5553}:5552"
    volumes: ["n2:/var/lib/warren", "./deploy/compose.conf:/etc/warren/warren.conf:ro"]
  n3:
    <<: *node
    hostname: n3
    environment:
      <<: *environment
      STREAM_ADVERTISED_PORT: ${WARREN_STREAM_PORT_N3:-5554}
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PORT_N3:-5674}:5672"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STREAM_PORT_N3:-5554}:5552"
    volumes: ["n3:/var/lib/warren", "./deploy/compose.conf:/etc/warren/warren.conf:ro"]

networks:
  warren:

volumes:
  n1:
  n2:
  n3:
