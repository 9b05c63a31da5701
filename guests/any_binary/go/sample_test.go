// Tests whose output depends on the schedule: goroutines, a loop without calls, a loopback server and os/exec.
package sample

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestGoroutinesAndGarbage(t *testing.T) {
	results := make(chan int)
	for worker := 0; worker < 8; worker++ {
		go func(worker int) {
			kept := map[int][]byte{}
			for round := 0; round < 4000; round++ {
				kept[round%100] = make([]byte, 1000)
			}
			results <- worker
		}(worker)
	}
	for worker := 0; worker < 8; worker++ {
		fmt.Print(<-results)
	}
	fmt.Println()
}

// Only a signal can stop this loop for the collector.
func TestLoopWithoutCalls(t *testing.T) {
	var stop int32
	rounds := make(chan int)
	go func() {
		count := 0
		for atomic.LoadInt32(&stop) == 0 {
			count++
		}
		rounds <- count
	}()
	time.Sleep(time.Millisecond)
	runtime.GC()
	atomic.StoreInt32(&stop, 1)
	fmt.Println(<-rounds)
}

func TestServer(t *testing.T) {
	var served int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, atomic.AddInt32(&served, 1))
	}))
	defer server.Close()
	var clients sync.WaitGroup
	for client := 0; client < 4; client++ {
		clients.Add(1)
		go func(client int) {
			defer clients.Done()
			response, err := http.Get(server.URL)
			if err != nil {
				t.Error(err)
				return
			}
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			fmt.Println(client, string(body))
		}(client)
	}
	clients.Wait()
}

func TestExec(t *testing.T) {
	output, err := exec.Command("date", "+%N").Output()
	if err != nil {
		t.Fatal(err)
	}
	fmt.Print(string(output))
}

func TestFault(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	var nowhere *int
	fmt.Println(*nowhere)
}
