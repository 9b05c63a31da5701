// Compiles more regular expressions than the code cache holds. Prints 120000.
let hits = 0;
for (let i = 0; i < 40000; i++) {
  const route = new RegExp('^/api/v' + i + '/(\\w+)/(\\d+)(?:\\?(\\w+)=([a-z]+))?$');
  for (let k = 0; k < 3; k++) hits += route.test('/api/v' + i + '/users/42?sort=name');
}
console.log(hits);
