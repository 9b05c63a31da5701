// Prints what `relive log` must list, as values.c does.
// log: --calls mix --writes total
package main

import (
	"fmt"
	"os"
	"strconv"
)

type order struct {
	name  string
	sizes []int
}

var total int

// The recursion makes the stack grow and move.
//
//go:noinline
func mix(seed int, depth int, label string) (int, float64) {
	fmt.Printf("call main.mix(seed = %d, depth = %d, label = %q)\n", seed, depth, label)
	if depth > 0 {
		seed, _ = mix(seed+7, depth-1, label)
	}
	seed = (seed*31+5)%1009 + 1
	fmt.Printf("return from main.mix: result = %d, result1 = %.1f\n", seed, float64(seed)/2)
	return seed, float64(seed) / 2
}

//go:noinline
func (o *order) show(index int) {
	fmt.Printf("o.name = %q, o.sizes[index] = %d\n", o.name, o.sizes[index]) // log: o.name,o.sizes[index]
}

func main() {
	seed, _ := strconv.Atoi(os.Args[1])
	done := make(chan bool)
	for round := 0; round < 3; round++ {
		go func() {
			seed, _ = mix(seed, 60, "plum")
			done <- true
		}()
		<-done
		fmt.Printf("seed = %d, round = %d, total = %d\n", seed, round, total) // log: seed,round,total
		fmt.Printf("write total = %d (was %d)\n", total+seed, total)
		total += seed
		(&order{strconv.Itoa(seed), []int{round, -seed}}).show(round % 2)
	}
}
