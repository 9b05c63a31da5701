// Failures of Go tests for `relive why`. The comments are as in crashes.c.
package panics

import (
	"os"
	"sync"
	"testing"
	"time"
)

type pair struct{ left, right *int }

var (
	lines = make(chan string, 4)
	muted bool
	both  = &pair{new(int), new(int)}
	count int
)

func elsewhere(work func()) {
	done := make(chan bool)
	go func() { work(); done <- true }()
	<-done
}

func retire() { close(lines) } // Send Close Select: stored

func TestSend(t *testing.T) {
	elsewhere(retire)
	if !muted {
		lines <- "late" // Send: read
	}
}

func TestClose(t *testing.T) {
	elsewhere(retire)
	close(lines) // Close: read
}

func TestSelect(t *testing.T) {
	elsewhere(retire)
	select {
	case lines <- "late":
	case <-make(chan bool):
	}
}

func TestGroup(t *testing.T) {
	var group sync.WaitGroup
	group.Add(1)                       // Group: stored
	elsewhere(func() { group.Done() }) // Group: stored
	group.Done()
}

func TestZero(t *testing.T) {
	elsewhere(func() { *both = pair{} }) // Zero: stored
	count = *both.right
}

func TestTimer(t *testing.T) {
	time.AfterFunc(time.Millisecond, func() { os.Exit(1) })
	time.Sleep(time.Hour)
}

func TestError(t *testing.T) {
	elsewhere(func() { count = 7 }) // Error: stored
	if count != 8 {
		t.Errorf("%d and %v", count, both)
	}
}

func TestSmall(t *testing.T) {
	elsewhere(func() { count = 7 }) // Small: stored
	equal(t, 8, count)              // Small: read
}

func TestLarge(t *testing.T) {
	elsewhere(func() { count = 7000 }) // Large: stored
	equal(t, 8, count)                 // Large: read
}

func TestTrue(t *testing.T) {
	elsewhere(func() { count = 7 }) // True: stored
	holds(t, count > 8)             // True: read
}
