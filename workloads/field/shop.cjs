// Two workers write, parse, price and rank batches of orders. The argument is the number of batches for each.
const threads = require("node:worker_threads");

class Bulk {
  cents(_order, item) {
    return item.count >= 6 ? item.cents : 0;
  }
}

class Sale {
  constructor(prefix) {
    this.prefix = prefix;
  }

  cents(_order, item) {
    return item.product.startsWith(this.prefix) ? Math.floor(item.cents / 10) : 0;
  }
}

class Bundle {
  cents(order) {
    return order.items.some((other) => other.product.endsWith("-7")) ? 25 : 0;
  }
}

const DISCOUNTS = [new Bulk(), new Sale("tea"), new Bundle(), new Sale("jam")];
const KINDS = ["tea", "jam", "rice", "soap", "lamp"];

// Returns a function that gives numbers below its argument.
function generator(seed) {
  let state = seed + 1;
  return (limit) => {
    state = (state * 48271) % 2147483647;
    return state % limit;
  };
}

function invent(random) {
  const items = Array.from({ length: 1 + random(8) }, () => ({
    product: `${KINDS[random(KINDS.length)]}-${random(400)}`,
    count: 1 + random(9),
    cents: 100 + random(5000),
  }));
  return { customer: `customer ${random(60)}`, items };
}

function write({ customer, items }) {
  return `${customer}: ${items.map((item) => `${item.count} x ${item.product} at ${item.cents}`).join("; ")}`;
}

function parse(line) {
  const [customer, rest] = line.split(":");
  const items = [];
  for (const [, count, product, cents] of rest.matchAll(/(\d+) x ([a-z]+-\d+) at (\d+)/g)) {
    items.push({ product, count: Number(count), cents: Number(cents) });
  }
  return { customer, items };
}

function price(order) {
  let total = 0;
  for (const item of order.items) {
    total += DISCOUNTS.reduce((rest, discount) => rest - discount.cents(order, item), item.count * item.cents);
  }
  return total;
}

function bestCustomers(batch) {
  const random = generator(batch);
  const totals = new Map();
  for (let index = 0; index < 500; index++) {
    const order = parse(write(invent(random)));
    totals.set(order.customer, (totals.get(order.customer) ?? 0) + price(order));
  }
  const ranking = [...totals].map(([customer, cents]) => ({ customer, cents })).sort((a, b) => b.cents - a.cents);
  return JSON.stringify(ranking.slice(0, 10));
}

function main(batches) {
  let sum = 0;
  for (const first of [0, batches]) {
    const worker = new threads.Worker(__filename, { workerData: { first, end: first + batches } });
    worker.on("message", (report) => JSON.parse(report).forEach(({ cents }) => (sum += cents)));
  }
  process.on("exit", () => console.log(sum));
}

module.exports = { generator, invent, write, parse, price };

if (!threads.isMainThread) {
  const { first, end } = threads.workerData;
  for (let batch = first; batch < end; batch++) threads.parentPort.postMessage(bestCustomers(batch));
} else if (require.main === module) {
  main(Number(process.argv[2]));
}
