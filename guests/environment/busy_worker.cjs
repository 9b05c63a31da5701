// A worker that allocates enough for a full garbage collection, in which V8 scans the stack of its thread.
const { Worker, isMainThread } = require('worker_threads');
if (isMainThread) new Worker(__filename);
let size = 0;
for (let page = 0; page < 25; page++) {
  const rows = Array.from({ length: 25000 }, (_, n) => ({ id: (n * 613) % 9973, name: 'row' + n }));
  size += JSON.parse(JSON.stringify(rows.sort((a, b) => a.id - b.id))).length;
}
console.log(size);
