package shop;

import java.util.function.Consumer;
import java.util.function.Function;
import org.springframework.amqp.support.AmqpHeaders;
import org.springframework.boot.ApplicationRunner;
import org.springframework.cloud.stream.function.StreamBridge;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.messaging.Message;

/**
 * Two Spring Cloud Stream steps. Checkout turns carts into orders once the file CHECKOUT_FIXED exists. It returns only
 * a payload, so Spring copies each cart's headers to its order.
 */
@Configuration
@Profile("pipeline")
class Pipeline {
    record Cart(int id) {}

    record Order(int id) {}

    @Bean
    Function<Message<Cart>, Order> checkout() {
        return cart -> {
            handle("checkout", cart.getPayload().id(), cart, Shop.isMissing("CHECKOUT_FIXED"));
            return new Order(cart.getPayload().id());
        };
    }

    @Bean
    Consumer<Message<Order>> shipping() {
        return order -> handle("shipping", order.getPayload().id(), order, Shop.isMissing("FIXED"));
    }

    @Bean
    Consumer<Message<Order>> billing() {
        return order -> handle("billing", order.getPayload().id(), order, false);
    }

    @Bean
    ApplicationRunner publishCarts(StreamBridge bridge) {
        return arguments -> {
            for (int id = 0; id < Shop.ORDERS; id++) {
                bridge.send("carts", new Cart(id));
            }
        };
    }

    private static void handle(String subscriber, int id, Message<?> message, boolean fails) {
        var exchange = message.getHeaders().get(AmqpHeaders.RECEIVED_EXCHANGE, String.class);
        var key = message.getHeaders().get(AmqpHeaders.RECEIVED_ROUTING_KEY, String.class);
        Shop.handle(subscriber, id, exchange, key, fails);
    }
}
