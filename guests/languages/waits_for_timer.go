// All goroutines wait on channels for a while, but a timer will end that. With an argument the timer takes an hour.
package main

import (
	"context"
	"os"
	"time"
)

func main() {
	limit := 700 * time.Millisecond
	if len(os.Args) > 1 {
		limit = time.Hour
	}
	limited, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	<-limited.Done() // waits
	<-time.After(limit)
}
