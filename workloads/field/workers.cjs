// The main thread serves compressed text on loopback, and a worker fetches it.
const http = require("node:http");
const zlib = require("node:zlib");
const { once } = require("node:events");
const threads = require("node:worker_threads");

async function fetchAll(port) {
  let bytes = 0;
  for (let round = 0; round < 40; round++) {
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
    new threads.Worker(__filename, { workerData: server.address().port }).on("exit", () => server.close());
  });
} else {
  fetchAll(threads.workerData);
}
