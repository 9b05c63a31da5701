// Package sum has a data race on request.
package sum

import "time"

// Add returns 2, unless its race loses an update.
func Add(races bool) int {
	total := 0
	done := make(chan bool, 1)
	go func() {
		total++
		done <- true
	}()
	if races {
		time.Sleep(10 * time.Millisecond)
		total++
		<-done
	} else {
		<-done
		total++
	}
	return total
}
