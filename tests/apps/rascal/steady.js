// A Rascal application with one message a second. From APP_FAULT_AT, each is republished twice, then dead-lettered.
const rascal = require("rascal");

const { APP_BROKER: url, APP_NAME: name, APP_FAULT_AT: faultAt } = process.env;
const queue = `${name}.work`;
const deadLetters = { "x-dead-letter-exchange": "", "x-dead-letter-routing-key": `${name}.dlq` };
const shop = {
  connection: { url },
  exchanges: [name],
  queues: { [queue]: { options: { arguments: deadLetters } }, [`${name}.dlq`]: {} },
  bindings: [`${name}[created] -> ${queue}`],
  publications: { created: { exchange: name, routingKey: "created" } },
  subscriptions: { work: { queue } },
};
const recovery = [{ strategy: "republish", attempts: 2 }, { strategy: "nack" }];

async function main() {
  const broker = await rascal.BrokerAsPromised.create(rascal.withDefaultConfig({ vhosts: { shop } }));
  const subscription = await broker.subscribe("work");
  subscription.on("message", (_message, _content, ackOrNack) => {
    if (Date.now() / 1000 >= Number(faultAt)) ackOrNack(new Error("db timeout"), recovery);
    else ackOrNack();
  });
  setInterval(() => broker.publish("created", {}), 1000);
}

process.stdin.on("end", () => process.exit()).resume();
main();
