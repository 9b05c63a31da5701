// A worker adds itself to the wait group, so the wait may be over before it has begun. With "fixed" its creator adds it.
package main

import (
	"os"
	"sync"
)

type result struct{ sum int }

var answer *result

func compute(workers *sync.WaitGroup) {
	if len(os.Args) == 1 {
		workers.Add(1)
	}
	answer = &result{sum: 42}
	workers.Done()
}

func main() {
	var workers sync.WaitGroup
	workers.Add(len(os.Args) - 1)
	go compute(&workers)
	workers.Wait()
	os.Exit(answer.sum - 42) // guilty
}
