// A Watermill application that retries twice, then moves the message to the queue "poison".
// Its argument selects one of Watermill's configurations: queue, pubsub or topic.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	amqp091 "github.com/rabbitmq/amqp091-go"
)

var (
	directory = os.Getenv("APP_DIRECTORY")
	logger    = watermill.NewStdLogger(false, false)
	// Each queue's topic, by configuration.
	topics = map[string]map[string]string{
		"queue":  {"shipping": "shipping", "billing": "billing"},
		"pubsub": {"shipping": "orders", "billing": "orders"},
		"topic":  {"shipping": "order.created", "billing": "order.paid"},
	}
)

// deliveryRecorder records each delivery. Watermill shows the route and the properties only to a marshaler.
type deliveryRecorder struct {
	amqp.DefaultMarshaler
	queue string
}

func (recorder deliveryRecorder) Unmarshal(delivery amqp091.Delivery) (*message.Message, error) {
	properties := map[string]any{
		"content_type": delivery.ContentType, "content_encoding": delivery.ContentEncoding,
		"delivery_mode": delivery.DeliveryMode, "priority": delivery.Priority, "correlation_id": delivery.CorrelationId,
		"reply_to": delivery.ReplyTo, "expiration": delivery.Expiration, "message_id": delivery.MessageId,
		"timestamp": delivery.Timestamp, "type": delivery.Type, "user_id": delivery.UserId, "app_id": delivery.AppId,
	}
	appendLine("deliveries", string(must(json.Marshal(map[string]any{
		"subscriber": recorder.queue, "order": must(strconv.Atoi(string(delivery.Body))),
		"exchange": delivery.Exchange, "routing_key": delivery.RoutingKey,
		"properties": properties, "headers": delivery.Headers, "body": string(delivery.Body),
	}))))
	return recorder.DefaultMarshaler.Unmarshal(delivery)
}

func configure(queue string) amqp.Config {
	url := os.Getenv("APP_BROKER")
	switch os.Args[1] {
	case "pubsub":
		return amqp.NewDurablePubSubConfig(url, amqp.GenerateQueueNameConstant(queue))
	case "topic":
		return amqp.NewDurableTopicConfig(url, "orders", queue)
	default:
		return amqp.NewDurableQueueConfig(url)
	}
}

func declareSubscriber(queue, topic string) *amqp.Subscriber {
	config := configure(queue)
	config.Marshaler = deliveryRecorder{queue: queue}
	subscriber := must(amqp.NewSubscriber(config, logger))
	check(subscriber.SubscribeInitialize(topic))
	return subscriber
}

func handle(subscriber string, order int) error {
	_, err := os.Stat(filepath.Join(directory, "FIXED"))
	if subscriber != "shipping" || err == nil {
		appendLine("calls", fmt.Sprint(subscriber, " handled ", order))
		return nil
	}
	appendLine("calls", fmt.Sprint(subscriber, " failed ", order))
	if order%2 == 1 {
		return fmt.Errorf("no carrier for order %d", order)
	}
	return errors.New("no label")
}

func main() {
	publisher := must(amqp.NewPublisher(configure(""), logger))
	declareSubscriber("poison", "poison")
	router := must(message.NewRouter(message.RouterConfig{}, logger))
	router.AddMiddleware(must(middleware.PoisonQueue(publisher, "poison")), middleware.Retry{MaxRetries: 2}.Middleware)

	subscribed := map[string]bool{}
	for queue, topic := range topics[os.Args[1]] {
		subscribed[topic] = true
		router.AddConsumerHandler("handle_"+queue, topic, declareSubscriber(queue, topic), func(order *message.Message) error {
			return handle(queue, must(strconv.Atoi(string(order.Payload))))
		})
	}
	for topic := range subscribed {
		for order := range 5 {
			check(publisher.Publish(topic, message.NewMessage(watermill.NewUUID(), []byte(strconv.Itoa(order)))))
		}
	}
	check(router.Run(context.Background()))
}

func appendLine(name, line string) {
	file := must(os.OpenFile(filepath.Join(directory, name), os.O_APPEND|os.O_WRONLY, 0))
	must(fmt.Fprintln(file, line))
	check(file.Close())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
