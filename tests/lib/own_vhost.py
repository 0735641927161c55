"""Gives a test a vhost of its own on nodes that it shares with other tests."""
import contextlib
import itertools

# These cover every vhost unless they are given one.
CLUSTER_WIDE_VERBS = {"backup", "restore", "export_definitions", "import_definitions"}
numbers = itertools.count(1)


def vhost_of(broker):
    """The vhost that clients and verbs use unless they name one."""
    return getattr(broker, "own_vhost", "/")


def with_vhost(broker, args):
    """Returns the arguments of warrenctl, with the test's vhost."""
    if vhost_of(broker) == "/" or "-p" in args or CLUSTER_WIDE_VERBS.intersection(args):
        return args
    return ("-p", vhost_of(broker), *args)


@contextlib.contextmanager
def new_vhost(cluster):
    # Without "/", a client that still goes there fails instead of finding it empty.
    if {"name": "/"} in cluster.json("n1", "list_vhosts", "name"):
        cluster.ctl("n1", "delete_vhost", "/")
    name = f"test-{next(numbers)}"
    cluster.ctl("n1", "add_vhost", name)
    cluster.ctl("n1", "set_permissions", "-p", name, "guest", ".*", ".*", ".*")
    cluster.own_vhost = name
    try:
        yield
    finally:
        del cluster.own_vhost
        cluster.ctl("n1", "delete_vhost", name)
