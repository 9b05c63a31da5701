// logrus 1.9 holds its logger's mutex while it formats the fields of an entry (issues 1440 and 1448). So a field that
// takes a lock while it is formatted deadlocks with a goroutine that logs under this lock.
package main

import (
	"io"
	"strconv"
	"sync"

	"github.com/sirupsen/logrus"
)

type account struct {
	lock    sync.Mutex
	balance int
}

func (a *account) String() string {
	a.lock.Lock() // formats
	defer a.lock.Unlock()
	return strconv.Itoa(a.balance)
}

func (a *account) deposit() {
	a.lock.Lock()
	defer a.lock.Unlock()
	a.balance++
	logrus.Info("deposit") // logs
}

func main() {
	logrus.SetOutput(io.Discard)
	shared := &account{}
	done := make(chan bool)
	go func() {
		shared.deposit()
		done <- true
	}()
	logrus.WithField("account", shared).Info("audit")
	<-done
}
