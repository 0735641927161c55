"""A broker that was started by hand, such as RabbitMQ, with the part of Cluster that link tests use."""
import os
import subprocess

import pika

from http_api import Api
from waiting import wait_until
from warren import Cluster


class OutsideBroker:
    """The variable NAME holds its AMQP and HTTP ports, which those of STOMP and MQTT may follow.

    NAME_KILL and NAME_START hold shell commands.
    It counts as up once `route` of its HTTP API answers.
    """
    nodes = 1

    def __init__(self, name, route):
        self.name, self.route = name, route
        self.ports = dict(zip(("amqp", "http", "stomp", "mqtt"), map(int, os.environ[name].split(","))))

    def port(self, _, kind="amqp"):
        return self.ports[kind]

    def do(self, verb, _):
        if verb != "await":
            subprocess.run(os.environ[f"{self.name}_{verb.upper()}"], shell=True, check=True)
        else:
            wait_until(self.is_up, "the outside broker", limit_s=300, step_s=0.5)

    def is_up(self):
        try:
            self.connect("n1").close()
            return Api(self).request("GET", self.route).status == 200
        except (OSError, pika.exceptions.AMQPError):
            return False

    parameters = Cluster.parameters
    connect = Cluster.connect
