// A reader tests an entry and uses it under separate locks, and a janitor clears it in between.
package main

import "sync"

var (
	lock  sync.Mutex
	entry *int
)

func isCached() bool {
	lock.Lock()
	defer lock.Unlock()
	return entry != nil
}

func read() int {
	lock.Lock()
	defer lock.Unlock()
	return *entry
}

func evict() {
	lock.Lock()
	entry = nil
	lock.Unlock()
}

func main() {
	entry = new(int)
	go evict()
	for round := 0; round < 20 && isCached(); round++ {
		read()
	}
}
