# Retries and dead-letter queues are enabled, and retry delays are shortened. Everything else is Spring's default.
spring.rabbitmq.addresses: ${APP_BROKER}
# Spring would otherwise listen on port 8080 of every interface.
spring.main.web-application-type: none
logging.exception-conversion-word: "%ex{1}"
---
spring.config.activate.on-profile: reject | republish | subscribers
spring.rabbitmq.listener.simple.retry:
  enabled: true
  initial-interval: 10ms
---
spring.config.activate.on-profile: pipeline
spring.cloud.function.definition: checkout;shipping;billing
spring.cloud.stream:
  default.consumer.back-off-initial-interval: 10
  rabbit.default.consumer.auto-bind-dlq: true
  bindings:
    checkout-in-0: {destination: carts, group: checkout}
    checkout-out-0: {destination: orders}
    shipping-in-0: {destination: orders, group: shipping}
    billing-in-0: {destination: orders, group: billing}
---
# Checkout retries through the broker, as the binder's manual describes. Its orders then inherit x-death.
spring.config.activate.on-profile: broker-retries
spring.cloud.stream.rabbit.bindings.checkout-in-0.consumer:
  republish-to-dlq: false
  dlq-ttl: 500
  dlq-dead-letter-exchange: ""
---
spring.config.activate.on-profile: shared-dlq
spring.cloud.stream.rabbit.default.consumer.dead-letter-queue-name: shop.dlq
