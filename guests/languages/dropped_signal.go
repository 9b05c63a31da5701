// A worker announces its result only if the receiver already waits. With "fixed" the channel has room for it.
package main

import "os"

func work(ready chan bool) {
	select {
	case ready <- true:
	default:
	}
}

func main() {
	ready := make(chan bool, len(os.Args)-1)
	go work(ready)
	<-ready // guilty
}
