package shop;

import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.Declarables;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.TopicExchange;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.retry.MessageRecoverer;
import org.springframework.amqp.rabbit.retry.RepublishMessageRecoverer;
import org.springframework.boot.ApplicationRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.messaging.Message;

/** Two listeners that get the same event, fail with the same exception and share an error queue. */
@Configuration
@Profile("subscribers")
class Subscribers {
    private static final String KEY = "order.created";

    @Bean
    Declarables topology() {
        var orders = new TopicExchange("orders");
        var search = new Queue("search");
        var crm = new Queue("crm");
        return new Declarables(
                orders,
                search,
                crm,
                new Queue("error." + KEY),
                BindingBuilder.bind(search).to(orders).with(KEY),
                BindingBuilder.bind(crm).to(orders).with(KEY));
    }

    @Bean
    MessageRecoverer recoverer(RabbitTemplate template) {
        // Only the stack trace names the listener, and Spring AMQP 4.2 omits it by default.
        return new RepublishMessageRecoverer(template).includeStackTrace(true);
    }

    @Bean
    ApplicationRunner publishOrders(RabbitTemplate template) {
        return arguments -> {
            for (int order = 0; order < Shop.ORDERS; order++) {
                template.convertAndSend("orders", KEY, String.valueOf(order));
            }
        };
    }

    @RabbitListener(queues = "search")
    void index(Message<String> order) {
        save("search", order);
    }

    @RabbitListener(queues = "crm")
    void sync(Message<String> order) {
        save("crm", order);
    }

    private static void save(String subscriber, Message<String> order) {
        var fails = Shop.isMissing("FIXED");
        Shop.recordCall(subscriber, Integer.parseInt(order.getPayload()), order, fails);
        if (fails) {
            throw new IllegalStateException("Connection is not available");
        }
    }
}
