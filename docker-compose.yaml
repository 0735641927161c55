# Three nodes with volumes of their own, behind a load balancer (docs/reference/containers.md).
#   docker compose up -d --build
#   docker compose exec n1 warrenctl cluster_status
# `docker compose down` keeps the data, and `down -v` deletes it. All ports are open to this host only. For more
# than a trial, set WARREN_CLUSTER_SECRET, replace the user guest, and set WARREN_LISTEN=0.0.0.0.

x-confined: &confined
  networks: [warren]
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *confined
  image: ${WARREN_IMAGE:-warren}
  stop_grace_period: 30s

x-environment: &environment
  WARREN_CLUSTER_SECRET: ${WARREN_CLUSTER_SECRET:-compose-trial}
  STREAM_HOST: ${WARREN_STREAM_HOST:-localhost}

# The host name makes the node's name (warren@n1), which its data belongs to.
services:
  n1:
    <<: *node
    # Only this service builds the image. Several builds of one tag at the same time can fail.
    build: .
    hostname: n1
    environment:
      <<: *environment
      STREAM_PORT: ${WARREN_STREAM_PORT_N1:-5552}
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PORT_N1:-5672}:5672"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STREAM_PORT_N1:-5552}:5552"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STOMP_PORT_N1:-61613}:61613"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_STOMP_PORT_N1:-15681}:15674"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_MQTT_PORT_N1:-1883}:1883"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_MQTT_PORT_N1:-15686}:15675"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_AMQP_PORT_N1:-15678}:15678"
    volumes:
      - n1:/var/lib/warren
      - ./deploy/compose.conf:/etc/warren/warren.conf:ro
      - ./deploy/compose/stream.conf:/etc/warren/conf.d/stream.conf:ro
  n2:
    <<: *node
    pull_policy: never
    hostname: n2
    environment:
      <<: *environment
      STREAM_PORT: ${WARREN_STREAM_PORT_N2:-5553}
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PORT_N2:-5673}:5672"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STREAM_PORT_N2:-5553}:5552"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STOMP_PORT_N2:-61614}:61613"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_STOMP_PORT_N2:-15682}:15674"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_MQTT_PORT_N2:-1884}:1883"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_MQTT_PORT_N2:-15687}:15675"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_AMQP_PORT_N2:-15679}:15678"
    volumes:
      - n2:/var/lib/warren
      - ./deploy/compose.conf:/etc/warren/warren.conf:ro
      - ./deploy/compose/stream.conf:/etc/warren/conf.d/stream.conf:ro
  n3:
    <<: *node
    pull_policy: never
    hostname: n3
    environment:
      <<: *environment
      STREAM_PORT: ${WARREN_STREAM_PORT_N3:-5554}
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PORT_N3:-5674}:5672"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STREAM_PORT_N3:-5554}:5552"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_STOMP_PORT_N3:-61615}:61613"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_STOMP_PORT_N3:-15683}:15674"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_MQTT_PORT_N3:-1885}:1883"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_MQTT_PORT_N3:-15688}:15675"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_WEB_AMQP_PORT_N3:-15680}:15678"
    volumes:
      - n3:/var/lib/warren
      - ./deploy/compose.conf:/etc/warren/warren.conf:ro
      - ./deploy/compose/stream.conf:/etc/warren/conf.d/stream.conf:ro

  balancer:
    <<: *confined
    image: haproxy:2.8-alpine
    depends_on: [n1, n2, n3]
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PORT:-5670}:5672"
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_CONSOLE_PORT:-15672}:15672"
    volumes:
      - ./deploy/compose/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro

  # docker compose --profile monitoring up -d
  prometheus:
    <<: *confined
    image: prom/prometheus:v2.53.0
    profiles: [monitoring]
    ports:
      - "${WARREN_LISTEN:-127.0.0.1}:${WARREN_PROMETHEUS_PORT:-9090}:9090"
    volumes:
      - prometheus:/prometheus
      - ./deploy/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./deploy/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro

networks:
  warren:

volumes:
  n1:
  n2:
  n3:
  prometheus:
