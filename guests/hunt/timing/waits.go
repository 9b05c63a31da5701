// With "limit", a time limit is too tight. With "woken", a goroutine sets its state after it has signalled. A second
// argument makes each correct.
package main

import (
	"os"
	"sync/atomic"
	"time"
)

func main() {
	isFixed := len(os.Args) > 2
	isLate := os.Args[1] == "woken" && !isFixed
	limit := 30 * time.Second
	if os.Args[1] == "limit" && !isFixed {
		limit = 200 * time.Millisecond
	}
	var isReady atomic.Bool
	done := make(chan bool)
	go func() {
		time.Sleep(2 * time.Millisecond)
		isReady.Store(!isLate)
		close(done)
		isReady.Store(true)
	}()
	select {
	case <-done:
		if isReady.Load() {
			return
		}
	case <-time.After(limit):
	}
	os.Exit(1)
}
