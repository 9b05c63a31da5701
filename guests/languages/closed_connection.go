// A sender uses a connection that another goroutine has closed since the sender's check. With "fixed" it checks again.
package main

import (
	"os"
	"sync"
)

type connection struct{ sent int }

type client struct {
	mu   sync.Mutex
	link *connection
}

func (c *client) isOpen() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.link != nil
}

func (c *client) send() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(os.Args) == 1 || c.link != nil {
		c.link.sent++ // guilty
	}
}

func (c *client) close(done chan bool) {
	c.mu.Lock()
	c.link = nil // guilty
	c.mu.Unlock()
	done <- true
}

func main() {
	c := &client{link: &connection{}}
	done := make(chan bool)
	go c.close(done)
	if c.isOpen() {
		c.send()
	}
	<-done
}
