// Two goroutines close a channel unless a flag says that it is closed. With "fixed" they set the flag atomically.
package main

import (
	"os"
	"sync"
	"sync/atomic"
)

var isClosed int32

func stop(quit chan bool, done *sync.WaitGroup) {
	defer done.Done()
	if len(os.Args) > 1 {
		if atomic.CompareAndSwapInt32(&isClosed, 0, 1) {
			close(quit)
		}
	} else if atomic.LoadInt32(&isClosed) == 0 { // guilty
		atomic.StoreInt32(&isClosed, 1)
		close(quit) // guilty
	}
}

func main() {
	var done sync.WaitGroup
	quit := make(chan bool)
	done.Add(2)
	go stop(quit, &done)
	go stop(quit, &done)
	done.Wait()
}
