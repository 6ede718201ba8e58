package shop;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.springframework.amqp.support.AmqpHeaders;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.messaging.Message;
import tools.jackson.databind.json.JsonMapper;

/** Runs the application that the active profile selects. The profiles are in application.yaml. */
@SpringBootApplication
public class Shop {
    static final int ORDERS = 5;
    private static final Path DIRECTORY = Path.of(System.getenv("APP_DIRECTORY"));

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    static boolean isMissing(String file) {
        return !Files.exists(DIRECTORY.resolve(file));
    }

    static void handle(String subscriber, int order, Message<?> message, boolean fails) {
        recordCall(subscriber, order, message, fails);
        if (fails && order % 2 == 1) {
            throw new IllegalStateException("No carrier for order " + order);
        }
        if (fails) {
            throw new UnsupportedOperationException("No label");
        }
    }

    static void recordCall(String subscriber, int order, Message<?> message, boolean fails) {
        var properties = new HashMap<String, String>();
        var headers = new HashMap<String, String>();
        // Spring passes the route and the properties as headers with a prefix.
        message.getHeaders().forEach((name, value) ->
                (name.startsWith(AmqpHeaders.PREFIX) ? properties : headers).put(name, String.valueOf(value)));
        // These belong to one delivery. Spring generates the ID and the timestamp on receipt.
        properties.keySet().removeAll(Set.of(AmqpHeaders.DELIVERY_TAG, AmqpHeaders.CONSUMER_TAG, AmqpHeaders.REDELIVERED));
        headers.keySet().removeAll(Set.of("id", "timestamp"));
        // Spring Cloud Stream attaches the same message again, unconverted and with its delivery tag.
        headers.remove("sourceData");
        var delivery = new HashMap<String, Object>(
                Map.of("subscriber", subscriber, "order", order, "properties", properties, "headers", headers));
        delivery.put("exchange", properties.remove(AmqpHeaders.RECEIVED_EXCHANGE));
        delivery.put("routing_key", properties.remove(AmqpHeaders.RECEIVED_ROUTING_KEY));
        delivery.put("body", message.getPayload().toString());
        append("deliveries", JsonMapper.shared().writeValueAsString(delivery) + "\n");
        append("calls", "%s %s %d%n".formatted(subscriber, fails ? "failed" : "handled", order));
    }

    private static void append(String file, String line) {
        try {
            Files.writeString(DIRECTORY.resolve(file), line, StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
