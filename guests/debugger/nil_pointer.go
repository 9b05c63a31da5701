// Stores through a nil pointer, which Go's handler of SIGSEGV turns into a panic.
package main

var target *int

func main() {
	*target = 1
}
