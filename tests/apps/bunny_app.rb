# A Bunny worker that rejects a failed message, as Sneakers does by default. Debian has no package for Sneakers.
require "bunny"
require "json"

Dir.chdir(ENV.fetch("APP_DIRECTORY"))
exchange, shipping, billing = ENV.fetch("APP_OBJECTS", "orders shipping billing").split
channel = Bunny.new(ENV.fetch("APP_BROKER")).start.create_channel
orders = channel.topic(exchange, durable: true)
dead = channel.queue("#{shipping}.dlq", durable: true)
arguments = { "x-dead-letter-exchange" => "", "x-dead-letter-routing-key" => dead.name }
queues = {
  shipping: channel.queue(shipping, durable: true, arguments:),
  billing: channel.queue(billing, durable: true)
}

queues.each do |subscriber, queue|
  queue.bind(orders, routing_key: "order.#").subscribe(manual_ack: true) do |info, metadata, body|
    order = JSON.parse(body).fetch("order")
    fails = subscriber == :shipping && !File.exist?("FIXED")
    route = info.to_hash.slice(:exchange, :routing_key)
    properties = metadata.to_hash.except(:headers)
    delivery = { subscriber:, order:, **route, properties:, headers: metadata.headers, body: }
    File.write("deliveries", "#{delivery.to_json}\n", mode: "a")
    File.write("calls", "#{subscriber} #{fails ? "failed" : "handled"} #{order}\n", mode: "a")
    fails ? channel.reject(info.delivery_tag) : channel.ack(info.delivery_tag)
  end
end

5.times do |order|
  headers = { tenant: "Zoë", weight: 1.5, due: Time.now, address: { lines: ["Main Street", 7] } }
  properties = { message_id: "order-#{order}", type: "Order", timestamp: Time.now.to_i, expiration: 600_000 }
  orders.publish({ order: }.to_json, routing_key: "order.created", headers:, **properties)
end
sleep
