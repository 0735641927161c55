"""Eclipse Paho, whose default is still its deprecated first kind of callbacks."""
import functools

import paho.mqtt.client as paho

paho_client = functools.partial(paho.Client, paho.CallbackAPIVersion.VERSION2)
