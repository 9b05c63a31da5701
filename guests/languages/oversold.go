// Two buyers check the stock and take from it under separate locks. With "fixed" they hold one lock across both.
package main

import (
	"os"
	"sync"
)

var (
	mu, turn sync.Mutex
	stock    = 1
)

func available() bool {
	mu.Lock()
	defer mu.Unlock()
	return stock > 0 // guilty
}

func take() {
	mu.Lock()
	defer mu.Unlock()
	stock-- // guilty
}

func buy(done *sync.WaitGroup) {
	defer done.Done()
	if len(os.Args) > 1 {
		turn.Lock()
		defer turn.Unlock()
	}
	if available() {
		take()
	}
}

func main() {
	var done sync.WaitGroup
	done.Add(2)
	go buy(&done)
	go buy(&done)
	done.Wait()
	if stock < 0 {
		panic("oversold")
	}
}
