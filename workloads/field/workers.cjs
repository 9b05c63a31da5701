// The main thread serves compressed text on loopback, and a worker fetches it. The argument says how often.
const http = require("node:http");
const zlib = require("node:zlib");
const { once } = require("node:events");
const threads = require("node:worker_threads");

async function fetchAll({ port, rounds }) {
  let bytes = 0;
  for (let round = 0; round < rounds; round++) {
    const [response] = await once(http.get({ host: "127.0.0.1", port, agent: false }), "response");
    for await (const chunk of response.pipe(zlib.createGunzip())) bytes += chunk.length;
  }
  console.log(bytes);
}

if (threads.isMainThread) {
  const server = http.createServer((_request, response) => {
    zlib.gzip("some text ".repeat(5000), (_error, body) => response.end(body));
  });
  server.listen(0, "127.0.0.1", () => {
    const workerData = { port: server.address().port, rounds: Number(process.argv[2] ?? 40) };
    new threads.Worker(__filename, { workerData }).on("exit", () => server.close());
  });
} else {
  fetchAll(threads.workerData);
}
