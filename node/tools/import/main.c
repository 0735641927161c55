// SPDX-License-Identifier: Apache-2.0
// warren-import: writes a backup from the data directory of a stopped RabbitMQ node.
#include "node/tools/import/importer.h"
#include <signal.h>
#include <stdlib.h>

// A dry run and an estimate go on after a refusal, so that their report is complete.
static void run(struct importer *im)
{
    if (!importer_find_node(im)) {
        return;
    }
    importer_check_unused(im);
    importer_check_version(im);
    if (importer_outcome(im) != IMPORTER_DONE) {
        return;  // What is read from such a directory would only look damaged.
    }
    im->has_schema = schema_read(&im->dir, im->node.text, im->store, &im->schema) == RC_OK;
    if (!im->has_schema) {
        assert(im->dir.errors_count > 0);
        return;
    }
    importer_set_compatibility(im);
    importer_adapt_definitions(im);
    importer_find_obstacles(im);
    importer_keep_cluster_name(im);
    importer_check_policies(im);
    const enum importer_exit outcome = importer_outcome(im);
    if (outcome == IMPORTER_DONE || (outcome == IMPORTER_REFUSED && im->options.mode != IMPORTER_WRITES)) {
        importer_copy_contents(im);
    }
}

static void importer_init(struct importer *im, struct importer_options options)
{
    *im = (struct importer){.options = options,
                            .reading.dir = &im->dir,
                            .failure_exit = IMPORTER_CANNOT_WRITE,
                            .queues = json_array(),
                            .refusals = json_array(),
                            .left = json_array(),
                            .warnings = json_array(),
                            .nodes = json_array()};
}

static void importer_deinit(struct importer *im)
{
    json_t *const lists[] = {im->queues, im->refusals, im->left, im->warnings, im->nodes};
    for (size_t i = 0; i < sizeof(lists) / sizeof(lists[0]); i++) {
        json_decref(lists[i]);
    }
    schema_deinit(&im->schema);
    buf_deinit(&im->reading.failure);
    import_dir_close(&im->dir);
    free(im->folder);
}

static void estimate_nodes(const struct importer *im)
{
    for (size_t i = 0; i < json_array_size(im->nodes); i++) {
        json_t *node = json_array_get(im->nodes, i);
        struct importer estimate;
        importer_init(&estimate,
                      (struct importer_options){.directory = im->options.directory,
                                                .file = "-",
                                                .node = json_string_value(json_object_get(node, "name")),
                                                .mode = IMPORTER_ESTIMATES,
                                                .is_quiet = true});
        run(&estimate);
        importer_describe_node(&estimate, node);
        importer_deinit(&estimate);
    }
    importer_mark_last_used(im->nodes);
}

int main(int argc, char **argv)
{
    struct importer_options options = {0};
    enum importer_exit exit;
    if (!importer_read_options(argc, argv, &options, &exit)) {
        return (int)exit;
    }
    // A write that fails is reported by its error. SIGIO would tell of a lease (in_use.c).
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN);
    signal(SIGIO, SIG_IGN);
    struct importer im;
    importer_init(&im, options);
    run(&im);
    estimate_nodes(&im);
    importer_print_report(&im);
    exit = importer_outcome(&im);
    importer_deinit(&im);
    return (int)exit;
}
