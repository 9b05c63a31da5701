// Goroutines that wait for each other as their arguments say; crates/cli/tests/cli/timeline/random.rs describes those.
package main

import (
	"os"
	"sync"
	"time"
)

const (
	style = iota
	releaser
	action
	target
)

var (
	plan       = os.Args[1:]
	locks      [8]sync.RWMutex
	closed     [8]chan bool
	done       [8]sync.WaitGroup
	ready, all sync.WaitGroup
)

func act(own int) {
	ready.Done()
	ready.Wait()
	os.Stdout.WriteString(".")
	other := plan[own][target] - '0'
	switch plan[own][action] {
	case 's':
		time.Sleep(time.Hour)
	case 'l':
		locks[other].Lock()
		locks[other].Unlock()
	case 'a':
		<-closed[other]
	case 'b':
		done[other].Wait()
	}
}

func actWithLock(own int) {
	switch plan[own][style] {
	case 'd':
		locks[own].Lock()
		defer locks[own].Unlock()
		act(own)
	case 'p':
		locks[own].Lock()
		act(own)
		locks[own].Unlock()
	case 'r':
		locks[own].RLock()
		act(own)
		locks[own].RUnlock()
	case 'h':
		locks[own].Lock()
		act(own)
	}
}

func work(own int) {
	actWithLock(own)
	for index, word := range plan {
		if word[style] == 'h' && int(word[releaser]-'0') == own {
			locks[index].Unlock()
		}
	}
	close(closed[own])
	done[own].Done()
	os.Stdout.WriteString(".")
	all.Done()
}

func main() {
	// A timer keeps Go's own detector quiet.
	defer time.NewTimer(time.Hour).Stop()
	ready.Add(len(plan))
	all.Add(len(plan))
	for index := range plan {
		closed[index] = make(chan bool)
		done[index].Add(1)
	}
	for index := 1; index < len(plan); index++ {
		go work(index)
	}
	work(0)
	all.Wait()
}
