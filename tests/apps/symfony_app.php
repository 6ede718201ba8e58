<?php
// A Symfony Messenger worker, wired as FrameworkBundle does, with the default retries and a failure transport.
// Usage: php symfony_app.php [json|steady]. The default serializer is PHP's.
// With `steady`, it sends an order every second until its input closes. From APP_FAULT_AT, every fifth order
// fails in the subscribers that APP_FAILING lists. Only `shipping` has retries and the failure transport.

use Symfony\Component\DependencyInjection\ServiceLocator;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpTransportFactory;
use Symfony\Component\Messenger\EventListener;
use Symfony\Component\Messenger\Transport\Serialization;
use Symfony\Component\Serializer;

$components = ['Messenger', 'Messenger/Bridge/Amqp', 'DependencyInjection', 'ErrorHandler', 'EventDispatcher'];
foreach ([...$components, 'PropertyAccess', 'Serializer'] as $component) {
    require_once "Symfony/Component/$component/autoload.php";
}

class Order
{
    public function __construct(public int $id, public $billTo, public $shipTo)
    {
    }
}

function handle(string $subscriber, Order $order): void
{
    $directory = getenv('APP_DIRECTORY');
    $fails = ('shipping' === $subscriber && !file_exists("$directory/FIXED")) || $order->billTo !== $order->shipTo;
    $isBroken = str_contains((string) getenv('APP_FAILING'), $subscriber) && time() >= (float) getenv('APP_FAULT_AT');
    $fails = $fails || ($isBroken && 0 === $order->id % 5);
    $result = $fails ? 'failed' : 'handled';
    file_put_contents("$directory/calls", "$subscriber $result $order->id\n", FILE_APPEND);
    if ($fails) {
        throw $order->id % 2 ? new RuntimeException("No carrier for order $order->id") : new LogicException('No label');
    }
}

$isJson = 'json' === ($argv[1] ?? '');
$normalizers = [
    new Serialization\Normalizer\FlattenExceptionNormalizer(),
    new Serializer\Normalizer\DateTimeNormalizer(),
    new Serializer\Normalizer\ArrayDenormalizer(),
    new Serializer\Normalizer\ObjectNormalizer(),
];
$serializer = $isJson
    ? new Serialization\Serializer(new Serializer\Serializer($normalizers, [new Serializer\Encoder\JsonEncoder()]))
    : new Serialization\PhpSerializer();
$connect = function (string $exchange, string $queue) use ($serializer) {
    $url = getenv('APP_BROKER')."/$exchange";
    $transport = (new AmqpTransportFactory())->createTransport($url, ['queues' => [$queue => []]], $serializer);
    $transport->setup();

    return $transport;
};

[$orders, $shipping, $billing] = explode(' ', getenv('APP_OBJECTS') ?: 'orders shipping billing');
$failed = $connect('failed', 'failed');
$transports = $handlers = [];
foreach (['shipping' => $shipping, 'billing' => $billing] as $name => $queue) {
    $transports["async_$name"] = $connect($orders, $queue);
    $options = ['from_transport' => "async_$name", 'alias' => $name];
    $handlers[] = new Messenger\Handler\HandlerDescriptor(fn (Order $order) => handle($name, $order), $options);
}
$bus = new Messenger\MessageBus([
    new Messenger\Middleware\RejectRedeliveredMessageMiddleware(),
    new Messenger\Middleware\FailedMessageProcessingMiddleware(),
    new Messenger\Middleware\HandleMessageMiddleware(new Messenger\Handler\HandlersLocator([Order::class => $handlers])),
]);
$forShipping = fn (object $service) => new ServiceLocator(['async_shipping' => fn () => $service]);
$events = new EventDispatcher();
$events->addListener(Messenger\Event\WorkerMessageReceivedEvent::class, function ($event) {
    $stamp = $event->getEnvelope()->last(Messenger\Bridge\Amqp\Transport\AmqpReceivedStamp::class);
    $delivery = $stamp->getAmqpEnvelope();
    $properties = [];
    $names = 'content_type content_encoding delivery_mode priority correlation_id reply_to expiration message_id';
    foreach (explode(' ', "$names timestamp type user_id app_id") as $name) {
        $properties[$name] = $delivery->{'get'.str_replace('_', '', $name)}();
    }
    $line = json_encode([
        'subscriber' => $stamp->getQueueName(),
        'order' => $event->getEnvelope()->getMessage()->id,
        'exchange' => (string) $delivery->getExchangeName(),
        'routing_key' => $delivery->getRoutingKey(),
        'properties' => $properties,
        'headers' => $delivery->getHeaders(),
        'body' => $delivery->getBody(),
    ], JSON_THROW_ON_ERROR);
    file_put_contents(getenv('APP_DIRECTORY').'/deliveries', "$line\n", FILE_APPEND);
});
$events->addSubscriber(new EventListener\AddErrorDetailsStampListener());
$events->addSubscriber(new EventListener\SendFailedMessageForRetryListener(
    $forShipping($transports['async_shipping']),
    $forShipping(new Messenger\Retry\MultiplierRetryStrategy()),
));
$events->addSubscriber(new EventListener\SendFailedMessageToFailureTransportListener($forShipping($failed)));

foreach (range(0, 4) as $id) {
    // PHP serializes the second use of an object as a reference, and Symfony sends invalid UTF-8 in base64.
    $address = (object) ['street' => $id || $isJson ? 'Rue d\'Été "7" \\0' : "\xff"];
    $stamps = [new Messenger\Stamp\BusNameStamp('messenger.bus.default')];
    $transports['async_shipping']->send(new Messenger\Envelope(new Order($id, $address, $address), $stamps));
}
if ('steady' === ($argv[1] ?? '')) {
    stream_set_blocking(STDIN, false);
    $due = microtime(true);
    $events->addListener(Messenger\Event\WorkerRunningEvent::class, function ($event) use ($transports, &$id, &$due) {
        for (; $due < microtime(true); ++$due) {
            $transports['async_shipping']->send(new Messenger\Envelope(new Order(++$id, 'home', 'home')));
        }
        if (!fgets(STDIN) && feof(STDIN)) {
            $event->getWorker()->stop();
        }
    });
}
(new Messenger\Worker($transports, $bus, $events))->run();
