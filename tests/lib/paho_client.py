"""Versions 1 and 2 of Eclipse Paho take different arguments."""
import paho.mqtt.client as paho


def paho_client(client_id="", **options):
    """A client whose callbacks are those of version 1."""
    if hasattr(paho, "CallbackAPIVersion"):
        options["callback_api_version"] = paho.CallbackAPIVersion.VERSION1
    return paho.Client(client_id=client_id, **options)
