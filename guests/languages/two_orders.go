// Two goroutines take two mutexes in opposite orders, while a timer keeps Go's own detector quiet. With "fixed" the orders
// are the same. With $SLEEPER a third goroutine sleeps.
package main

import (
	"os"
	"sync"
	"time"
)

var index, store sync.Mutex

func both(first, second *sync.Mutex, done chan bool) {
	first.Lock()
	second.Lock() // guilty
	second.Unlock()
	first.Unlock()
	done <- true
}

func main() {
	defer time.NewTimer(time.Hour).Stop()
	if os.Getenv("SLEEPER") != "" {
		go time.Sleep(time.Hour)
	}
	done := make(chan bool)
	go both(&index, &store, done)
	if len(os.Args) > 1 {
		go both(&index, &store, done)
	} else {
		go both(&store, &index, done)
	}
	<-done
	<-done
}
