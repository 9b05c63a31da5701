// Waits that are easily misjudged: `goroutines KIND`. Those that last for an hour print a dot first.
package main

import (
	"os"
	"runtime"
	"strings"
	"sync"
	"time"
)

var (
	flushing, shelf, till sync.Mutex
	index                 sync.RWMutex
)

// The caller takes the mutex, and a goroutine gives it back.
func startFlush() {
	flushing.Lock()
	go func() {
		defer flushing.Unlock()
		os.Stdout.WriteString(".")
		time.Sleep(time.Hour)
	}()
}

func restock(done chan bool) {
	till.Lock()
	defer till.Unlock()
	shelf.Lock()
	shelf.Unlock()
	close(done)
}

// Unlocks another goroutine's mutex for a while, and then locks it again.
func borrow(done, returned chan bool) {
	os.Stdout.WriteString(".")
	time.Sleep(time.Hour)
	shelf.Unlock()
	<-done
	shelf.Lock()
	close(returned)
}

// Is in a cycle with `restock`, although its own source has a release for each lock that it takes.
func lend() {
	shelf.Lock()
	defer shelf.Unlock()
	done, returned := make(chan bool), make(chan bool)
	go restock(done)
	await("lockSlow", 1)
	go borrow(done, returned)
	till.Lock()
	till.Unlock()
	<-returned
}

func both(first, second *sync.Mutex, ready *sync.WaitGroup) {
	first.Lock()
	ready.Done()
	ready.Wait()
	second.Lock() // stuck
}

// Returns when `count` goroutines wait in `function`.
func await(function string, count int) {
	for dump := make([]byte, 1<<16); ; time.Sleep(10 * time.Millisecond) {
		found := 0
		for _, stack := range strings.Split(string(dump[:runtime.Stack(dump, true)]), "\n\n") {
			if strings.Contains(stack, function) && !strings.Contains(stack, "[runn") {
				found++
			}
		}
		if found == count {
			return
		}
	}
}

func leak(never chan bool) {
	<-never // leaked
}

func main() {
	switch os.Args[1] {
	case "handed-over":
		startFlush()
		startFlush()
	case "lent":
		lend()
	case "cycle-at-exit":
		var ready sync.WaitGroup
		ready.Add(2)
		go both(&shelf, &till, &ready)
		go both(&till, &shelf, &ready)
		await("lockSlow", 2)
		fallthrough
	case "gives-up":
		defer os.Exit(1)
		fallthrough
	case "leaks":
		go leak(make(chan bool))
		await("main.leak", 1)
	case "ticker":
		defer time.NewTicker(time.Microsecond).Stop()
		leak(make(chan bool))
	case "writer":
		index.RLock() // reads
		go func() {
			index.Lock() // writes
		}()
		await("(*RWMutex).Lock", 1)
		index.RLock() // again
	}
}
