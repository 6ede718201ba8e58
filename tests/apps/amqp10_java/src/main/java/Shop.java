import com.rabbitmq.client.amqp.Message;
import com.rabbitmq.client.amqp.impl.AmqpEnvironmentBuilder;
import java.math.BigDecimal;
import java.util.Arrays;
import java.util.List;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;

/** Publishes messages, discards each once, and prints every delivery. The arguments are a URI and a count. */
public class Shop {
  public static void main(String[] arguments) throws InterruptedException {
    int count = Integer.parseInt(arguments[1]);
    var deliveries = new CountDownLatch(2 * count);
    try (var environment = new AmqpEnvironmentBuilder().build();
        var connection = environment.connectionBuilder().uri(arguments[0]).build()) {
      connection.consumerBuilder().queue("work").messageHandler((context, message) -> {
        System.out.println(describe(message));
        if (deliveries.getCount() > count) {
          context.discard();
        } else {
          context.accept();
        }
        deliveries.countDown();
      }).build();
      var publisher = connection.publisherBuilder().exchange("orders").key("order.created").build();
      for (int number = 0; number < count; number++) {
        var message = publisher.message(new byte[] {(byte) number}).messageId(number).property("number", number);
        if (number % 2 == 0) {
          message.subject("ParcelLost").to("/queues/work").correlationId(UUID.randomUUID()).groupSequence(4)
              .property("tenant", UUID.randomUUID()).propertyDecimal64("price", BigDecimal.TEN).property("grade", 'a');
        }
        message.creationTime(1_700_000_000_123L).propertySymbol("kind", "order").propertyUnsigned("size", 7L)
            .property("x-region", "north").annotation("x-opt-trace", "abc");
        publisher.publish(message, context -> {});
      }
      deliveries.await();
    }
  }

  private static String describe(Message message) {
    var properties = new TreeMap<String, String>();
    message.forEachProperty((name, value) -> properties.put(name, value.getClass().getSimpleName() + " " + value));
    var fields = Arrays.asList(message.messageId(), message.correlationId(), message.subject(), message.to(),
        message.creationTime(), message.groupSequence(), message.annotation("x-opt-trace"), message.durable());
    return List.of(fields, properties, Arrays.toString(message.body())).toString();
  }
}
