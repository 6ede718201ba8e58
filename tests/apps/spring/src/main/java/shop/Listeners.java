package shop;

import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.Declarables;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.core.TopicExchange;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.retry.MessageRecoverer;
import org.springframework.amqp.rabbit.retry.RepublishMessageRecoverer;
import org.springframework.amqp.support.AmqpHeaders;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.ApplicationRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.messaging.Message;

/** Spring AMQP listeners. In both profiles, the route of a failed message depends on its routing key. */
@Configuration
@Profile({"reject", "republish"})
class Listeners {
    private static final String KEY = "order.created";
    private final TopicExchange orders = new TopicExchange("orders");

    /** With a key of its own for billing, the exchange routes KEY only to shipping. */
    @Value("${billing-key:" + KEY + "}")
    private String billingKey;

    @Bean
    Declarables subscriptions(Queue shipping) {
        var billing = new Queue("billing");
        return new Declarables(
                orders,
                billing,
                BindingBuilder.bind(shipping).to(orders).with(KEY),
                BindingBuilder.bind(billing).to(orders).with(billingKey));
    }

    @Bean
    ApplicationRunner publishOrders(RabbitTemplate template) {
        return arguments -> {
            for (int order = 0; order < Shop.ORDERS; order++) {
                template.convertAndSend(orders.getName(), KEY, String.valueOf(order));
                if (!billingKey.equals(KEY)) {
                    template.convertAndSend(orders.getName(), billingKey, String.valueOf(order));
                }
            }
        };
    }

    @RabbitListener(queues = {"shipping", "billing"})
    void receive(Message<String> order) {
        var queue = order.getHeaders().get(AmqpHeaders.CONSUMER_QUEUE, String.class);
        var fails = queue.equals("shipping") && Shop.isMissing("FIXED");
        Shop.handle(queue, Integer.parseInt(order.getPayload()), order, fails);
    }

    /** By default, Spring Boot rejects a message after its last retry. */
    @Configuration
    @Profile("reject")
    static class Rejecting {
        @Bean
        Queue shipping() {
            return QueueBuilder.durable("shipping").deadLetterExchange("orders.dlx").build();
        }

        @Bean
        Declarables deadLetters() {
            var exchange = new TopicExchange("orders.dlx");
            var queue = new Queue("shipping.dlq");
            return new Declarables(exchange, queue, BindingBuilder.bind(queue).to(exchange).with("order.#"));
        }
    }

    /** By default, the recoverer publishes to the default exchange, with "error." before the routing key. */
    @Configuration
    @Profile("republish")
    static class Republishing {
        @Bean
        Queue shipping() {
            return new Queue("shipping");
        }

        @Bean
        Declarables errors() {
            return new Declarables(new Queue("error." + KEY));
        }

        @Bean
        MessageRecoverer recoverer(RabbitTemplate template) {
            return new RepublishMessageRecoverer(template);
        }
    }
}
