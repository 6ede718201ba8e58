package shop;

import java.util.function.Consumer;
import java.util.function.Function;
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
            Shop.handle("checkout", cart.getPayload().id(), cart, Shop.isMissing("CHECKOUT_FIXED"));
            return new Order(cart.getPayload().id());
        };
    }

    @Bean
    Consumer<Message<Order>> shipping() {
        return order -> Shop.handle("shipping", order.getPayload().id(), order, Shop.isMissing("FIXED"));
    }

    @Bean
    Consumer<Message<Order>> billing() {
        return order -> Shop.handle("billing", order.getPayload().id(), order, false);
    }

    @Bean
    ApplicationRunner publishCarts(StreamBridge bridge) {
        return arguments -> {
            for (int id = 0; id < Shop.ORDERS; id++) {
                bridge.send("carts", new Cart(id));
            }
        };
    }
}
