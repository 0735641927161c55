// SPDX-License-Identifier: Apache-2.0
// The configuration of `warren --dev` (docs/reference/dev-node.md).
#pragma once
#include "node/config/config.h"

// In the order in which they follow the port that --port gives.
enum dev_port {
    DEV_PORT_AMQP,
    DEV_PORT_HTTP,
    DEV_PORT_STREAM,
    DEV_PORT_MQTT,
    DEV_PORT_STOMP,
    DEV_PORT_WEB_MQTT,
    DEV_PORT_WEB_STOMP,
    DEV_PORT_WEB_AMQP,
    DEV_PORT_PROMETHEUS,
    DEV_PORT_CLUSTER,
    DEV_PORTS
};

#define DEV_HOST "127.0.0.1"

struct dev_settings {
    const char *node_name;  // NAME@HOST
    const char *folder;     // It takes the place of /etc/warren.
    const char *data_dir;
    const char *control_socket;
    uint16_t ports[DEV_PORTS];
};

uint16_t dev_settings_usual_port(enum dev_port port);
bool dev_settings_are_in(const struct node_config *c);

// Like node_config_load, but it reads only the files that `sources` names, and takes no setting from the
// environment. Whatever it leaves out gets a warning.
MUST_USE enum rc dev_settings_load(struct node_config *c, const struct config_sources *sources,
                                   const struct dev_settings *dev, struct buf *warnings, struct buf *error);
