// libuv probes for io_uring in each event loop, and does without it. With an argument, the test fails by its own fault.
if (process.argv[2]) throw new Error("the test's own fault");
