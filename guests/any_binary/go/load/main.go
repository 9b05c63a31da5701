// Loads for benchmarks: `load garbage N` builds N trees, and `load http N` serves N requests of four clients.
package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"sync"
)

type tree struct{ left, right *tree }

func grow(depth int) *tree {
	if depth == 0 {
		return nil
	}
	return &tree{grow(depth - 1), grow(depth - 1)}
}

func repeat(count int, work func()) {
	var workers sync.WaitGroup
	for worker := 0; worker < 4; worker++ {
		workers.Add(1)
		go func() {
			defer workers.Done()
			for round := 0; round < count/4; round++ {
				work()
			}
		}()
	}
	workers.Wait()
}

func main() {
	count, _ := strconv.Atoi(os.Args[2])
	if os.Args[1] == "garbage" {
		repeat(count, func() { grow(14) })
		return
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL) }))
	client := http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 4}}
	repeat(count, func() {
		response, err := client.Get(server.URL)
		if err != nil {
			panic(err)
		}
		io.Copy(io.Discard, response.Body)
		response.Body.Close()
	})
}
