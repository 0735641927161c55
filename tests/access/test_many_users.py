"""A request about many users or vhosts does not wait for a commit for each of them."""
import re

import pytest

from http_api import Api
from metrics import Scrape
from waiting import wait_until

EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


@pytest.fixture
def api(single):
    return Api(single)


def add_users(api, prefix, count):
    names = [f"{prefix}{i}" for i in range(count)]
    api.expect(204, "POST", "definitions", {
        "users": [{"name": name, "password_hash": "", "tags": []} for name in names],
        "permissions": [{"user": name, "vhost": "/", **EVERYTHING} for name in names]})
    return names


def listed(api, target, column, prefix):
    return [row for row in api.get(target) if row[column].startswith(prefix)]


def commands(cluster):
    return cluster.json("n1", "metadata_store_status")[0]["Last Log Index"]


@pytest.mark.parametrize("count, commits", [(30, 1), (1500, 2)])
def test_bulk_delete_takes_one_commit_for_a_thousand_users(single, api, count, commits):
    prefix = f"bulk{count}-"
    names = add_users(api, prefix, count)
    before = commands(single)
    api.expect(204, "POST", "users/bulk-delete", {"users": [*names, names[0], "absent", "", "x" * 300]})
    assert commands(single) - before == commits
    assert listed(api, "users", "name", prefix) == listed(api, "permissions", "user", prefix) == []
    wait_until(lambda: sorted(re.findall(f'delete_user "({prefix}\\d+)"', single.do("logs", "n1").stdout))
               == sorted(names), "an audit line for each user")


@pytest.mark.parametrize("wrong", ["founder", 7, "a\0b"])
def test_bulk_delete_checks_every_name_first(single, api, wrong):
    api.request("PUT", "users/founder", {"password": "p", "tags": "protected"})
    names = add_users(api, "kept", 2)
    api.expect(400, "POST", "users/bulk-delete", {"users": [names[0], wrong, names[1]]})
    assert len(listed(api, "users", "name", "kept")) == 2


def test_bulk_delete_needs_an_administrator_and_a_list(single, api):
    api.put("users/watcher", {"password": "p", "tags": "monitoring"})
    Api(single, login="watcher:p").expect(401, "POST", "users/bulk-delete", {"users": ["watcher"]})
    api.expect(400, "POST", "users/bulk-delete", {"users": "watcher"})
    api.expect(204, "POST", "users/bulk-delete", {"users": []})
    api.get("users/watcher")


def syncs(cluster):
    text = Scrape(cluster.port("n1", "prometheus")).text
    return int(re.search(r"^rabbitmq_io_sync_ops_total\S* (\d+)", text, re.M)[1])


def test_permissions_in_many_vhosts_share_their_syncs(single, api):
    vhosts = [f"tenant{i}" for i in range(300)]
    api.expect(204, "POST", "definitions", {"vhosts": [{"name": name} for name in vhosts]})
    api.put("users/everywhere", {"tags": ""})
    before = syncs(single)
    api.put("users/listed", {"tags": "", "permissions": dict.fromkeys(vhosts, EVERYTHING)})
    single.ctl("n1", "set_permissions_globally", "everywhere", ".*", ".*", ".*")
    assert syncs(single) - before < len(vhosts)  # One after another, they would take twice that many.
    for user in "listed", "everywhere":
        assert len(listed(api, f"users/{user}/permissions", "vhost", "tenant")) == len(vhosts)


def test_a_new_user_keeps_its_permissions_in_the_vhosts_that_exist(api):
    body = {"tags": "", "permissions": {"absent": EVERYTHING, "/": EVERYTHING}}
    assert "without some of its permissions" in api.expect(400, "PUT", "users/partly", body)["reason"]
    assert [row["vhost"] for row in api.get("users/partly/permissions")] == ["/"]
