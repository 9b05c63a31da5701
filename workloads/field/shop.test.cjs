// Tests of shop.cjs for `node --test`. $SCALE multiplies their number.
const assert = require("node:assert/strict");
const { test } = require("node:test");
const shop = require("./shop.cjs");

for (let seed = 0; seed < 5 * Number(process.env.SCALE ?? 1); seed++) {
  const random = shop.generator(seed);
  const orders = () => Array.from({ length: 50 }, () => shop.invent(random));

  test(`an order is parsed as it was written, seed ${seed}`, () => {
    for (const order of orders()) assert.deepEqual(shop.parse(shop.write(order)), order);
  });

  test(`the price does not depend on the order of the items, seed ${seed}`, () => {
    for (const order of orders()) {
      assert.equal(shop.price({ ...order, items: [...order.items].reverse() }), shop.price(order));
    }
  });
}
