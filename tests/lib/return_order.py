"""Tells when a random program (random_programs.py) meets Warren's order of messages that have come back.

RabbitMQ's quorum queue delivers them first, in the order of their return. Warren's does so too until a
consumer ends, and then they take their old places (differences.md). Mostly that is the same order, so a
program ends only where the two rules disagree.
"""
from collections import namedtuple

# Within one priority, the order of the first deliveries is that of arrival. So these sort by their places.
Delivery = namedtuple("Delivery", "rank number body")


class Listed(Exception):
    """The program has reached a case that the manual lists as a difference, and ends there."""


class ReturnOrder:
    """Follows one queue, whose `settings` are those of Player.declare."""

    def __init__(self, settings, profile):
        self.is_quorum = settings["kind"] == "quorum"
        self.drops_head = "max_length" in settings and "overflow" not in settings
        self.has_priorities = profile != 3
        self.requeues_to_back = profile == 3 and "delivery_limit" not in settings
        self.first_deliveries = 0
        self.waiting = []  # What has come back, in RabbitMQ's order.
        self.are_in_place = False  # Warren has put those back in their old places.

    def deliver(self, body, priority):
        """Returns what `requeue` and `end` take."""
        for delivery in self.waiting:
            if delivery.body == body:
                self.waiting.remove(delivery)
                return delivery
        rank = -min(priority, 31) if priority is not None and self.has_priorities else -4
        if self.are_in_place and any(rank < delivery.rank for delivery in self.waiting):
            raise Listed("a higher priority overtakes a message in its old place")
        self.first_deliveries += 1
        return Delivery(rank, self.first_deliveries, body)

    def requeue(self, deliveries):
        """A consumer gives them back, and goes on."""
        if self.is_quorum and deliveries and not self.requeues_to_back:
            if self.are_in_place and self.waiting:
                raise Listed("a requeue overtakes a message in its old place")
            self.waiting += deliveries
            self.are_in_place = False

    def end(self, deliveries=()):
        """A consumer is cancelled or closed, and gives these back."""
        if self.is_quorum:
            self.waiting += deliveries
            self.are_in_place = True
            if self.waiting != sorted(self.waiting):
                raise Listed("the old places are not in the order of return")
            if self.waiting and self.drops_head:
                raise Listed("the old places decide which message is the head that is dropped")

    def purge(self):
        self.waiting = []
