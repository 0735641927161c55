// java -cp 'lib/*' Client.java send|receive CA_FILE URL...  (docs/applications/complete-client.md)
import static java.nio.charset.StandardCharsets.UTF_8;

import com.rabbitmq.client.AMQP;
import com.rabbitmq.client.Channel;
import com.rabbitmq.client.Connection;
import com.rabbitmq.client.ConnectionFactory;
import java.io.FileInputStream;
import java.io.IOException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

public class Client {
    static final String QUEUE = "jobs";
    static final Map<String, Object> ARGUMENTS =
        Map.of("x-queue-type", "quorum", "x-deduplication-window", 300_000);

    interface Work {
        void run(Channel channel) throws Exception;
    }

    final SSLContext tls = SSLContext.getInstance("TLS");
    final List<String> urls;
    int attempts;
    Connection connection;
    Channel channel;
    volatile boolean wasReturned;

    Client(String caFile, List<String> urls) throws Exception {
        this.urls = urls;
        var authorities = KeyStore.getInstance(KeyStore.getDefaultType());
        authorities.load(null, null);
        try (var file = new FileInputStream(caFile)) {
            for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(file)) {
                authorities.setCertificateEntry("ca" + authorities.size(), certificate);
            }
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(authorities);
        tls.init(null, trust.getTrustManagers(), null);
    }

    void connect() throws Exception {
        var factory = new ConnectionFactory();
        factory.useSslProtocol(tls);
        factory.enableHostnameVerification();
        factory.setUri(urls.get(attempts++ % urls.size()));
        factory.setConnectionTimeout(10_000);
        factory.setRequestedHeartbeat(10);  // A host that loses power closes no socket.
        factory.setAutomaticRecoveryEnabled(false);  // It would not send unconfirmed messages again.
        connection = factory.newConnection();
        channel = connection.createChannel();
        channel.confirmSelect();
        channel.addReturnListener(message -> wasReturned = true);
        channel.queueDeclare(QUEUE, true, false, false, ARGUMENTS);
    }

    void close() {
        if (connection != null) {
            connection.abort(10_000);
        }
        connection = null;
    }

    void untilDone(Work work) throws InterruptedException {
        while (true) {
            try {
                if (connection == null) {
                    connect();
                }
                work.run(channel);
                return;
            } catch (Exception error) {
                System.err.println("trying the next host after " + error);
                close();
                Thread.sleep(1000);
            }
        }
    }

    /** Returns once the message is safe. Every attempt has the same id, so the queue stores it once. */
    void send(String text) throws InterruptedException {
        var id = UUID.randomUUID().toString();
        var properties = new AMQP.BasicProperties.Builder().deliveryMode(2).messageId(id).build();
        untilDone(channel -> {
            wasReturned = false;
            channel.basicPublish("", QUEUE, true, properties, text.getBytes(UTF_8));
            channel.waitForConfirmsOrDie();
            if (wasReturned) {
                throw new IOException("the message reached no queue");
            }
        });
    }

    static void receive(Channel channel) throws Exception {
        var end = new CompletableFuture<Exception>();
        channel.addShutdownListener(end::complete);
        channel.basicQos(100);
        channel.basicConsume(QUEUE, false, (tag, delivery) -> {
            try {  // Do the work, and then acknowledge it.
                System.out.println(new String(delivery.getBody(), UTF_8));
                if (System.out.checkError()) {
                    throw new IOException("cannot write the output");
                }
            } catch (Exception error) {  // Reconnecting would use up the messages' delivery limit.
                System.err.println("the work failed: " + error);
                System.exit(1);
            }
            channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
        }, tag -> end.complete(new IOException("the broker cancelled the consumer")));
        throw end.get();
    }

    public static void main(String[] args) throws Exception {
        if (args.length < 3 || !List.of("send", "receive").contains(args[0])) {
            System.err.println("usage: java -cp 'lib/*' Client.java send|receive CA_FILE URL...");
            System.exit(1);
        }
        var client = new Client(args[1], List.of(args).subList(2, args.length));
        if (args[0].equals("send")) {
            var input = new Scanner(System.in, UTF_8);
            while (input.hasNextLine()) {
                var line = input.nextLine();
                client.send(line);
                System.out.println("confirmed " + line);
            }
            client.close();
        } else {
            client.untilDone(Client::receive);
        }
    }
}
