// Workers add to a counter with an atomic load and an atomic store. With "fixed" they use one atomic addition.
package main

import (
	"os"
	"sync"
	"sync/atomic"
)

var hits int64

func count(done *sync.WaitGroup) {
	defer done.Done()
	if len(os.Args) > 1 {
		atomic.AddInt64(&hits, 1)
		return
	}
	seen := atomic.LoadInt64(&hits)  // guilty
	atomic.StoreInt64(&hits, seen+1) // guilty
}

func main() {
	var done sync.WaitGroup
	for worker := 0; worker < 3; worker++ {
		done.Add(1)
		go count(&done)
	}
	done.Wait()
	if hits != 3 {
		os.Exit(1)
	}
}
