// SPDX-License-Identifier: Apache-2.0
// The node's present settings stand for those of its peers, since it is connected to them.
//
// The variable passes from one release to a later one (docs/internals/management-protocol.md).
#include "node/config/restart_check.h"
#include "node/base/crc32c.h"
#include "node/config/cluster_tls.h"
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>

#define VARIABLE "WARREN_RUNNING_NODE"
#define SOCKET_VARIABLE "WARREN_RUNNING_SOCKET"

// The numbers in the variable, in their order.
enum fact { NAME, DEVICE, INODE, SECRET, SECOND_SECRET, TLS_MODE, TLS_USES_SECRET, FACTS_COUNT };

static uint64_t checksum_of(const char *text)
{
    return text && text[0] != '\0' ? crc32c(0, text, strlen(text)) : 0;
}

// The data directory is known by its inode, because another path may lead to the same one.
static void gather(const struct node_config *c, uint64_t facts[FACTS_COUNT])
{
    struct stat folder;
    const bool exists = stat(c->data_dir, &folder) == 0;
    facts[NAME] = checksum_of(c->node_name);
    facts[DEVICE] = exists ? folder.st_dev : 0;
    facts[INODE] = exists ? folder.st_ino : 0;
    facts[SECRET] = checksum_of(c->cluster_secret);
    facts[SECOND_SECRET] = checksum_of(c->cluster_secret_accepted);
    facts[TLS_MODE] = (uint64_t)c->cluster_tls_mode;
    facts[TLS_USES_SECRET] = cluster_tls_uses_secret(c);
}

void restart_check_describe(const struct node_config *running, struct buf *variable, struct buf *control)
{
    uint64_t facts[FACTS_COUNT];
    gather(running, facts);
    buf_printf(variable, VARIABLE "=");
    for (int i = 0; i < FACTS_COUNT; i++) {
        buf_printf(variable, "%s%" PRIu64, i > 0 ? " " : "", facts[i]);
    }
    buf_u8(variable, '\0');
    buf_printf(control, SOCKET_VARIABLE "=%s%c", running->control_socket, '\0');
}

const char *restart_check_socket(void)
{
    return getenv(SOCKET_VARIABLE);
}

static bool knows_secret(const uint64_t *facts, uint64_t secret)
{
    return secret != 0 && (secret == facts[SECRET] || secret == facts[SECOND_SECRET]);
}

static bool stays_the_same_node(const uint64_t *now, const uint64_t *next, struct buf *why)
{
    const bool is_renamed = now[NAME] != next[NAME];
    if (is_renamed || now[DEVICE] != next[DEVICE] || now[INODE] != next[INODE]) {
        buf_printf(why,
                   "the node would come back with another %s. Take that change back, or stop the node and "
                   "make it by hand",
                   is_renamed ? "name" : "data directory");
        return false;
    }
    return true;
}

static bool keeps_its_peers(const uint64_t *now, const uint64_t *next, struct buf *why)
{
    static const char *const modes[] = {"off", "accept", "prefer", "require"};
    static const char tls_advice[] = "Follow \"Move a running cluster to TLS\" in docs/operating/security.md";
    if (now[SECRET] != 0 && !knows_secret(next, now[SECRET]) && !knows_secret(next, now[SECOND_SECRET])) {
        buf_printf(why, "the running nodes would refuse the new cluster secret. Keep the present one as "
                        "warren.cluster_secret_accepted until all nodes have restarted");
        return false;
    }
    if (now[TLS_MODE] > next[TLS_MODE] + 1 || next[TLS_MODE] > now[TLS_MODE] + 1) {
        buf_printf(why,
                   "warren.cluster.tls.mode would go from %s to %s, which cuts the node off from the "
                   "running ones. %s",
                   modes[now[TLS_MODE]], modes[next[TLS_MODE]], tls_advice);
        return false;
    }
    const bool is_tls_dialled = now[TLS_MODE] >= CLUSTER_TLS_PREFER || next[TLS_MODE] >= CLUSTER_TLS_PREFER;
    if (is_tls_dialled && now[TLS_USES_SECRET] != next[TLS_USES_SECRET]) {
        buf_printf(why, "another warren.cluster.tls.auth cuts the node off from the running ones. %s",
                   tls_advice);
        return false;
    }
    return true;
}

static void describe_file(const char *path, struct buf *output)
{
    struct stat file;
    if (path && stat(path, &file) == 0) {
        buf_printf(output, "# Inode %ju was changed at %jd.%09ld.\n", (uintmax_t)file.st_ino,
                   (intmax_t)file.st_ctim.tv_sec, file.st_ctim.tv_nsec);
    }
}

bool restart_check_is_asked(void)
{
    return getenv(VARIABLE) != NULL;
}

bool restart_check_judge(const struct node_config *next, struct buf *output, struct buf *why)
{
    char *rest = getenv(VARIABLE);
    if (!rest) {
        return true;
    }
    uint64_t before[FACTS_COUNT], after[FACTS_COUNT];
    for (int i = 0; i < FACTS_COUNT; i++) {
        before[i] = strtoull(rest, &rest, 10);
    }
    if (before[TLS_MODE] > CLUSTER_TLS_REQUIRE) {
        buf_printf(why, "the environment variable " VARIABLE " is not valid");
        return false;
    }
    gather(next, after);
    if (!stays_the_same_node(before, after, why) || !keeps_its_peers(before, after, why)) {
        return false;
    }
    // The printed settings show neither secrets nor plugins.
    for (uint32_t i = 0; i < next->files.count; i++) {
        describe_file(next->files.items[i], output);
    }
    describe_file(next->cluster_secret_file, output);
    describe_file(next->cluster_secret_accepted_file, output);
    describe_file(next->enabled_plugins_file, output);
    return true;
}
