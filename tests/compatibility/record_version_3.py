# SPDX-License-Identifier: Apache-2.0
"""Records what a real RabbitMQ 3.13 answers to the scenarios and sessions, or to those that are named.

    python3 tests/compatibility/record_version_3.py [NAME...]

A transcript goes to recorded/ only if it differs from RabbitMQ 4.3's in tests/clients/expected/.
The answers to a session of AMQP 1.0, MQTT or STOMP go to recorded/sessions/.
"""
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "lib"), str(HERE.parent / "clients" / "scenarios")]

from protocol import EXPECTED, run_all  # noqa: E402
from real_rabbitmq import RabbitMQ  # noqa: E402
from version3_scenarios import SCENARIOS_OF_3  # noqa: E402
from version3_sessions import SESSIONS, play  # noqa: E402

PLUGINS = ("rabbitmq_stream", "rabbitmq_amqp1_0", "rabbitmq_random_exchange", "rabbitmq_sharding",
           "rabbitmq_management", "rabbitmq_mqtt", "rabbitmq_stomp", "rabbitmq_consistent_hash_exchange",
           "rabbitmq_jms_topic_exchange")


def store(name, lines):
    text, of_4 = "\n".join(lines) + "\n", Path(EXPECTED, f"{name}.txt")
    path = HERE / "recorded" / of_4.name
    path.unlink(missing_ok=True)
    if not of_4.exists() or of_4.read_text() != text:
        path.write_text(text)


def store_session(broker, session):
    text = "".join(f"{case} -> {answer}\n" for case, answer in play(broker, session).items())
    (HERE / "recorded" / "sessions" / f"{session.__name__}.txt").write_text(text)


def main(names):
    broker = RabbitMQ("3.13.7", plugins=PLUGINS)
    # It looks for consumer timeouts once a minute otherwise.
    broker.env["RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"] += " -rabbit channel_tick_interval 500"
    chosen = [scenario for scenario in SCENARIOS_OF_3 if not names or scenario.__name__ in names]
    with broker:
        transcripts = run_all(broker.port("n1"), broker.rabbitmqctl, stream_port=broker.port("n1", "stream"),
                              scenarios=chosen)
        for session in SESSIONS:
            if not names or session.__name__ in names:
                store_session(broker, session)
    for name, lines in transcripts.items():
        store(name, lines)


if __name__ == "__main__":
    main(sys.argv[1:])
