"""MQTT's listeners and the settings that differ from their defaults."""
import pytest

from certificates import Identity
from http_api import Api
from mqtt_raw import Mqtt
from waiting import wait_until
from warren import Cluster


def accepted(port, client_id="", **more):
    return wait_until(
        lambda: (c := Mqtt(port, client_id, **more)).connack.reason == 0 and c, "an accepted connection"
    )


def test_there_is_no_listener_by_default(single):
    assert "mqtt" not in [listener["protocol"] for listener in single.json("n1", "status")["listeners"]]


def test_certificates_the_proxy_protocol_and_limits(box, tmp_path):
    ca = Identity(str(tmp_path), "ca")
    tls_port, mapped_port = box.spare_port(), box.spare_port()
    conf = (
        ca.issue("server").options("ssl_options")
        + f"""
ssl_options.verify = verify_peer
ssl_cert_login_from = common_name
loopback_users = none
mqtt.listeners.ssl.1 = 127.0.0.1:{tls_port}
mqtt.listeners.tcp.1 = 127.0.0.1:{mapped_port}
mqtt.proxy_protocol = true
mqtt.ssl_cert_login = true
mqtt.ssl_cert_client_id_from = subject_alternative_name
mqtt.ssl_cert_login_san_index = 1
mqtt.allow_anonymous = false
mqtt.disconnect_on_unauthorized = false
mqtt.max_packet_size_unauthenticated = 200
mqtt.session_store.max_size_bytes = 1
"""
    )

    def via_proxy(port):
        return {"preamble": f"PROXY TCP4 192.0.2.7 127.0.0.1 4000 {port}\r\n".encode()}

    with Cluster(1, conf) as cluster:
        api = Api(cluster)
        api.put("vhosts/mapped")
        api.put("users/sensor", {"password_hash": "", "tags": ""})
        api.put("permissions/%2F/sensor", {"configure": ".*", "write": "^$", "read": ".*"})
        api.put("global-parameters/mqtt_port_to_vhost_mapping", {"value": {str(mapped_port): "mapped"}})
        nameless = {"user": None, "password": None}
        certified = {"tls": ca.client_context(ca.issue("sensor", hosts=("z", "a"))), **via_proxy(tls_port)}
        with accepted(tls_port, "a", **nameless, **certified) as sensor, accepted(
            mapped_port, "b", **via_proxy(mapped_port)
        ):
            assert [Mqtt(tls_port, name, **certified).connack.reason for name in ("z", "")] == [0x85, 0x85]
            assert sensor.publish("x") == sensor.subscribe("x") == 0x87
            sensor.ping()
            columns = ("client_id", "user", "vhost", "peer_host", "ssl")
            wait_until(
                lambda: sorted(
                    tuple(row[c] for c in columns)
                    for row in cluster.json("n1", "list_mqtt_connections", *columns)
                )
                == [("a", "sensor", "/", "192.0.2.7", True), ("b", "guest", "mapped", "192.0.2.7", False)]
            )
        assert Mqtt(mapped_port, **nameless, **via_proxy(mapped_port)).connack.reason == 0x86
        assert [
            Mqtt(mapped_port, name, session_expiry=60, **via_proxy(mapped_port)).connack.reason
            for name in "cdc"
        ] == [0, 0x97, 0]
        with pytest.raises(ConnectionError):
            Mqtt(mapped_port, "x" * 200, **via_proxy(mapped_port))
