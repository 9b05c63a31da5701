// Goroutines whose order decides the output, and a fault that Go's runtime handles.
package main

import (
	"fmt"
	"runtime"
)

func main() {
	numbers := make(chan int)
	for worker := 0; worker < 8; worker++ {
		go func(worker int) {
			runtime.GC()
			numbers <- worker
		}(worker)
	}
	for worker := 0; worker < 8; worker++ {
		fmt.Print(<-numbers, " ")
	}
	defer func() { fmt.Println(recover()) }()
	var missing *int
	*missing = 1
}
