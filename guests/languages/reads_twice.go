// A reader takes its lock a second time, and a writer may come in between. With "fixed" it takes the lock once.
package main

import (
	"os"
	"sync"
)

var (
	table sync.RWMutex
	rows  int
)

func size() int {
	table.RLock() // guilty
	defer table.RUnlock()
	return rows
}

func insert(done chan bool) {
	table.Lock() // guilty
	rows++
	table.Unlock()
	done <- true
}

func main() {
	done := make(chan bool)
	go insert(done)
	table.RLock()
	if len(os.Args) == 1 {
		size()
	}
	table.RUnlock()
	<-done
}
