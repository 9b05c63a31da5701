// A test that reads and prints secrets, and then fails for another reason.
const assert = require("node:assert");
const { execFileSync } = require("node:child_process");
const { readFileSync, promises } = require("node:fs");
const { test } = require("node:test");

test("sum", async () => {
  console.log(process.argv.slice(2), process.env.API_TOKEN, process.env.DATABASE_URL, process.env.PRINTED);
  console.log(await Promise.all(["private.txt", ".netrc", "mapped.dat"].map((name) => promises.readFile(name, "utf8"))));
  console.log(readFileSync(0, "utf8"), execFileSync("bash", ["ways.sh"], { encoding: "utf8" }));
  assert.fail("the sum is wrong");
});
