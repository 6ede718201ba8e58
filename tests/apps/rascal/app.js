// A Rascal application that retries twice, then dead-letters the message with its error.
const fs = require("node:fs");
const rascal = require("rascal");

const directory = process.env.APP_DIRECTORY;
const [orders, shipping, billing] = (process.env.APP_OBJECTS ?? "orders shipping billing").split(" ");
const deadLetters = { "x-dead-letter-exchange": "", "x-dead-letter-routing-key": `${shipping}.dlq` };
const shop = {
  connection: { url: process.env.APP_BROKER },
  exchanges: [orders],
  queues: { [shipping]: { options: { arguments: deadLetters } }, [billing]: {}, [`${shipping}.dlq`]: {} },
  bindings: [`${orders}[order.#] -> ${shipping}`, `${orders}[order.#] -> ${billing}`],
  publications: { created: { exchange: orders, routingKey: "order.created" } },
  subscriptions: { shipping: { queue: shipping }, billing: { queue: billing } },
};
const recovery = [
  { strategy: "republish", attempts: 2 },
  { strategy: "republish", immediateNack: true },
];

async function main() {
  const broker = await rascal.BrokerAsPromised.create(rascal.withDefaultConfig({ vhosts: { shop } }));
  for (const name of Object.keys(shop.subscriptions)) {
    const subscription = await broker.subscribe(name);
    subscription.on("message", (message, { order }, ackOrNack) => {
      const isBroken = name === "shipping" && !fs.existsSync(`${directory}/FIXED`);
      const fails = isBroken || message.fields.routingKey !== "order.created";
      const { headers, ...properties } = message.properties;
      const route = { exchange: message.fields.exchange, routing_key: message.fields.routingKey };
      const delivery = { subscriber: name, order, ...route, properties, headers, body: message.content.toString() };
      fs.appendFileSync(`${directory}/deliveries`, `${JSON.stringify(delivery)}\n`);
      fs.appendFileSync(`${directory}/calls`, `${name} ${fails ? "failed" : "handled"} ${order}\n`);
      if (fails) ackOrNack(new Error(order % 2 ? "db timeout" : "invalid sku"), recovery);
      else ackOrNack();
    });
  }
  for (let order = 0; order < 5; order++) await broker.publish("created", { order });
}

main();
